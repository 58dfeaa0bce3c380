package resources

import (
	"fmt"
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Resolution describes where a call from a given namespace goes.
type Resolution struct {
	// ByName is set if the call is addressed only by gRPC service name. Answer is then the lookup result, and all other
	// fields are empty.
	ByName bool
	Answer Answer
	// Service and Port are resolved from the authority. Service is zero for a pod IP. A Port of 0 means the port on
	// which the pod serves the called service.
	Service nodecache.Name
	Port    uint16
	// Pod is namespace/name if the authority refers to a single pod, and empty otherwise.
	Pod string
	// Reason is set if the authority does not resolve to anything callable.
	Reason string
	// HasRules is set if Gateway API routes apply to the call, in which case the other fields do not say where it goes.
	HasRules bool
	// Members lists all endpoints, including those that do not receive the call.
	Members []TargetEndpointView
	// Refused is set if all endpoints are known not to serve the called service.
	Refused bool
	// Pending lists the endpoints' owners whose discovery is still in progress.
	Pending []nodecache.OwnerKey
	// Alias is the canonical authority that a sidecar with preloaded clusters must use, or empty if such a sidecar
	// cannot reach the Service. Known is set if that sidecar has a cluster for the gRPC service, and Rest if it has a
	// catch-all cluster instead. Silent is the reason if it has neither only because the Service port is not marked as
	// gRPC.
	Alias       string
	Known, Rest bool
	Silent      string
	// Exceeded is set if the Service does not fit within the budget for such sidecars, and says so.
	Exceeded string
}

// Ready reports whether any endpoint receives calls, regardless of the gRPC service.
func (n *Resolution) Ready() bool {
	return slices.ContainsFunc(n.Members, func(m TargetEndpointView) bool { return m.Absent == "" || m.Absent == LacksService })
}

// String describes the resolved target.
func (n *Resolution) String() string {
	switch {
	case n.Service == (nodecache.Name{}):
		return "pod " + n.Pod
	case n.Pod != "":
		return fmt.Sprintf("pod %s behind Service %s", n.Pod, n.Service)
	}
	return fmt.Sprintf("port %d of Service %s", n.Port, n.Service)
}
