package resources

import (
	"fmt"
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Resolution says where a call goes, for callers of one namespace.
type Resolution struct {
	// ByName is set if the authority names nothing but the gRPC service. Then Answer says what is
	// known of the service, and all else is empty.
	ByName bool
	Answer Answer
	// Service and Port are what the authority names. Service is zero for a pod's own address. Port
	// is 0 for the port on which the pod serves what is called.
	Service nodecache.Name
	Port    uint16
	// Pod is namespace/name if the authority names one pod; empty for all pods behind the Service.
	Pod string
	// Reason says why the authority names nothing that can be called; empty if it does.
	Reason string
	// Members are the endpoints, with those that do not get the call.
	Members []TargetEndpointView
	// Refused is set if all endpoints are known not to serve what is called.
	Refused bool
	// Pending are the owners of endpoints whose services are still being collected.
	Pending []nodecache.OwnerKey
	// Alias is the canonical authority, by which a sidecar with all clusters has to call the
	// Service; empty if it cannot. Known is set if that sidecar has a cluster for the gRPC service,
	// Rest if it has one for all other calls instead. If it has neither only because the Service's
	// port is not marked as gRPC, Silent says so.
	Alias       string
	Known, Rest bool
	Silent      string
}

// Ready reports whether an endpoint gets calls, whatever they name.
func (n *Resolution) Ready() bool {
	return slices.ContainsFunc(n.Members, func(m TargetEndpointView) bool { return m.Absent == "" || m.Absent == LacksService })
}

// String says what the authority names.
func (n *Resolution) String() string {
	switch {
	case n.Service == (nodecache.Name{}):
		return "pod " + n.Pod
	case n.Pod != "":
		return fmt.Sprintf("pod %s behind Service %s", n.Pod, n.Service)
	}
	return fmt.Sprintf("port %d of Service %s", n.Port, n.Service)
}
