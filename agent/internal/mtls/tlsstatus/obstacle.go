package tlsstatus

import (
	"fmt"
	"slices"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Obstacle is a reason why connections cannot be tunneled, with its fix. The zero value means that there is none.
type Obstacle struct{ Cause, Fix string }

const (
	enableTLS    = "give it a sidecar and the label " + mtls.Label
	outdated     = " has an outdated sidecar"
	correctPorts = "set it to comma-separated port numbers"
	restartPod   = "restart the pod"
)

// CallerObstacle returns what keeps a pod from opening tunnels.
func CallerObstacle(caller *nodecache.Pod) Obstacle {
	switch {
	case caller.HostNetwork:
		return Obstacle{"the caller uses the host network", "disable hostNetwork"}
	case caller.TLS == nodecache.TLSDisabled:
		return Obstacle{"the caller has no sidecar with mTLS", enableTLS}
	case !caller.AcceptsTunnels:
		return Obstacle{"the caller" + outdated, restartPod}
	}
	return Obstacle{}
}

// PortObstacle returns what keeps a pod from accepting tunnels to a port.
func PortObstacle(pod nodecache.PodView, port uint16) Obstacle {
	listedIn := func(annotation string) Obstacle {
		return Obstacle{
			fmt.Sprintf("port %d is in the annotation %s of pod %s", port, annotation, pod.Pod),
			"remove the port from the annotation",
		}
	}
	switch {
	case pod.Excludes(port):
		return listedIn(annotations.ExcludePorts)
	case pod.HostNetwork:
		return Obstacle{fmt.Sprintf("pod %s uses the host network", pod.Pod), "disable hostNetwork"}
	case pod.TLS == nodecache.TLSDisabled:
		return Obstacle{fmt.Sprintf("pod %s has no sidecar with mTLS", pod.Pod), enableTLS}
	case slices.Contains(pod.PlaintextPorts, port):
		return listedIn(annotations.PlaintextPorts)
	case pod.InvalidIdentityPorts:
		return Obstacle{fmt.Sprintf("the annotation %s of pod %s is invalid", annotations.IdentityPorts, pod.Pod), correctPorts}
	case pod.RefusesTunnels(port):
		return Obstacle{listedIn(annotations.IdentityPorts).Cause, "call it with plaintext gRPC or HTTP"}
	case !pod.AcceptsTunnels:
		return Obstacle{"pod " + pod.String() + outdated, restartPod}
	case !slices.Contains(pod.TunnelPorts(), port):
		return Obstacle{
			fmt.Sprintf("port %d is not among the declared ports of pod %s", port, pod.Pod),
			"declare it as a container port or in a Service",
		}
	}
	return Obstacle{}
}
