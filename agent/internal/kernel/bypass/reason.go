package bypass

// Reason is why a connection still bypasses the sidecar. The values are metric labels and appear in the admin API.
type Reason string

// The values of [Reason].
const (
	Pending            Reason = "pending"
	SidecarUnavailable Reason = "sidecar-unavailable"
	UnsupportedSocket  Reason = "unsupported-socket"
	CannotReset        Reason = "cannot-reset"
	Repeated           Reason = "repeated"
	Busy               Reason = "busy"
	SlowClient         Reason = "slow-client"
)

// Reasons lists all reasons.
var Reasons = []Reason{Pending, SidecarUnavailable, UnsupportedSocket, CannotReset, Repeated, Busy, SlowClient}

// Describe returns the cause and its fix.
func (r Reason) Describe() (cause, fix string) {
	switch r {
	case SidecarUnavailable:
		return "the sidecar is not listening, or not connected to the agent", "check the sidecar's status and log"
	case UnsupportedSocket:
		return "the socket is bound to a device or an IPv6 address, or sets IPV6_V6ONLY",
			"remove that socket option from the application"
	case CannotReset:
		return "the agent cannot reset connections, as with ipvlan, macvlan or --reset=false", "restart the pod"
	case Repeated:
		return "the application bypassed the sidecar again after a reset", "check the agent's log, and restart the pod"
	case Busy:
		return "a reset could fail calls in flight", "restart the pod"
	case SlowClient:
		return "the client sent its first bytes after more than a second, to a port that had not responded as gRPC",
			"allow discovery of the server's port or set its annotation fingerpost.dev/services, and restart the client"
	}
	return "a reset is pending", "wait up to 20s"
}
