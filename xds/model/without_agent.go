package model

// Call has the properties of a call that decide what happens to it while the agent is down.
type Call struct {
	// IsRedirected is set if the application has dialed a ClusterIP or a pod, rather than the sidecar's own port.
	IsRedirected bool
	// IsMember is set if that pod belongs to a headless Service that has opted in.
	IsMember bool
	HasRules bool
	UsesTLS  bool // the caller has mTLS
	// IsKnown is set if the sidecar has used or preloaded the destination, with any rules.
	IsKnown bool
}

// WithoutAgent is what a sidecar does with a call while the agent is down.
type WithoutAgent uint8

const (
	// Original sends the call to the dialed address, unless the sidecar's own endpoints are known to work.
	Original WithoutAgent = iota
	// Keep uses the last configuration.
	Keep
	// Wait holds the call until the agent returns.
	Wait
	// Refuse fails the call. Its sidecar does not know that the pod has rules, and the kernel refuses its fallback. A sidecar
	// that knows the pod through another Service waits instead.
	Refuse
)

// WithoutAgent returns what happens to the call while the agent is down. The dialed address would skip its rules and its
// encryption.
func (c Call) WithoutAgent() WithoutAgent {
	switch {
	case c.IsRedirected && !c.HasRules && !c.UsesTLS:
		return Original
	case c.IsKnown:
		return Keep
	case c.IsMember && !c.UsesTLS:
		return Refuse
	}
	return Wait
}

// Outcome describes [Call.WithoutAgent] for users, as the predicate of a sentence about the call.
func (c Call) Outcome() string {
	switch w := c.WithoutAgent(); {
	case w == Wait:
		return "waits for the agent"
	case w == Refuse:
		return "fails or waits for the agent"
	case w == Keep:
		return "uses the last configuration"
	case c.IsKnown:
		return "uses the last endpoints, or else the dialed address"
	}
	return "goes to the dialed address"
}
