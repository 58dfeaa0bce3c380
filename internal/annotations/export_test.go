package annotations

// Names returns the annotations that agents read from pods, in the order of [Values].
func Names() []string {
	names := make([]string, len(table))
	for i, a := range table {
		names[i] = a.name
	}
	return names
}
