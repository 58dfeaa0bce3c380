package nodecache

// Knowledge is the state of what is known about the services of an owner.
type Knowledge uint8

const (
	// Unknown owners were not collected yet. It is the zero value, and never removes
	// anything.
	Unknown Knowledge = iota
	// Collecting owners are being collected.
	Collecting
	// Known owners have services.
	Known
	// None owners have no service that can be called, or no pod that may be queried.
	None
	// Failed owners will be collected again after a failure.
	Failed
)

// String is unknown, collecting, known, none or failed.
func (k Knowledge) String() string {
	return [...]string{"unknown", "collecting", "known", "none", "failed"}[k]
}

// IsFinal reports whether collecting has ended, so that a service that is absent is known not
// to be served.
func (k Knowledge) IsFinal() bool { return k == Known || k == None }

// knowledgeOf returns Known or None. A nil info is Unknown.
func knowledgeOf(info *Info) Knowledge {
	if info == nil {
		return Unknown
	}
	for p := range info.All() {
		if len(p.Services) > 0 {
			return Known
		}
	}
	return None
}
