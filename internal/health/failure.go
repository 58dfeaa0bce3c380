package health

// Feature is a feature that depends on the node's kernel. Its value is also the name of its component in /status.
type Feature string

// The features, in the order in which they depend on one another. They are untyped to serve as component names too.
const (
	Identity = "identity"
	Redirect = "redirect"
	Strict   = "strict"
)

// Authorization depends on the kernel only to close tunnels. Its component describes the policies instead.
const Authorization = "authorization"

// Features lists the features whose component describes the kernel's support.
var Features = []Feature{Identity, Redirect, Strict}

// Title returns the name of the feature in messages.
func (f Feature) Title() string {
	switch f {
	case Identity:
		return "caller identity"
	case Redirect:
		return "redirection"
	case Strict:
		return "strict mode"
	}
	return string(f) // of a newer agent
}

// Failure is a feature that is enabled but does not work, for all pods of a node or for some.
type Failure struct {
	Feature Feature `json:"feature"`
	// Reason is a stable, machine-readable code.
	Reason string `json:"reason"`
	// Message describes the cause, and quotes the kernel or the eBPF verifier where possible. Fix describes the remedy.
	// Neither names a pod.
	Message string `json:"message"`
	Fix     string `json:"fix"`
}

// String returns the failure and its fix in one line.
func (f Failure) String() string {
	return f.Feature.Title() + " does not work: " + f.Message + ". Fix: " + f.Fix
}
