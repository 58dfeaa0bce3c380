package injection

// Manifests is [Files] for one file without a name.
func Manifests(in []byte, o Options) ([]byte, []Outcome, error) {
	return Files([]File{{Data: in}}, o)
}
