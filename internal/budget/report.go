package budget

// Report is the state of some limits. The zero value is empty.
type Report struct {
	Usage    []Usage
	Refusals []Refusal
}

// Usage is how much of a limit a namespace needs. Namespace is empty for a limit of the whole agent.
type Usage struct {
	Limit      *Limit
	Namespace  string
	Used, Size int // Used includes what is refused, if its size is known
}

// Ratio returns the used share of the limit, which exceeds 1 if objects wait for room.
func (u Usage) Ratio() float64 { return float64(u.Used) / float64(u.Size) }

// Refusal is an object that does not fit within a limit.
type Refusal struct {
	Limit     *Limit
	Size      int
	Namespace string
	// Kind and Name identify the object in its namespace.
	Kind, Name string
}

// ClientRefusal returns the refusal of some xDS clients of a namespace, which is empty if they are unauthenticated.
func ClientRefusal(l *Limit, size int, namespace string) Refusal {
	r := Refusal{Limit: l, Size: size, Namespace: namespace, Kind: "xDS clients"}
	if namespace == "" {
		r.Kind = "unauthenticated xDS clients"
	}
	return r
}

// Add appends another report.
func (r *Report) Add(other Report) {
	r.Usage = append(r.Usage, other.Usage...)
	r.Refusals = append(r.Refusals, other.Refusals...)
}

// AddUsage appends the usage of each namespace.
func (r *Report) AddUsage(l *Limit, size int, byNamespace map[string]int) {
	for namespace, used := range byNamespace {
		r.Usage = append(r.Usage, Usage{Limit: l, Namespace: namespace, Used: used, Size: size})
	}
}
