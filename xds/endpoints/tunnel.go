package endpoints

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

// TunnelPort is a port to which a pod's sidecar accepts tunnels.
type TunnelPort struct {
	Port uint16
	// GRPC is set if the port speaks plaintext gRPC, which callers can also reach without a tunnel.
	GRPC bool
}

// TunnelPorts returns the ports to which a pod accepts tunnels, sorted. o may be nil.
func TunnelPorts(o *nodecache.Owner, pod nodecache.PodView) []TunnelPort {
	return slices.DeleteFunc(InboundPorts(o, pod), func(p TunnelPort) bool {
		return pod.RefusesTunnels(p.Port) || IsLimited(o, pod, p.Port)
	})
}

// IsLimited reports whether a port refuses tunnels, because they would bypass the pod's rate limits. o may be nil.
func IsLimited(o *nodecache.Owner, pod nodecache.PodView, port uint16) bool {
	return len(pod.RateLimits) > 0 && protocolOf(o, pod, port) == plaintextGRPC
}

// InboundPorts is like [TunnelPorts], but includes the ports that accept only requests.
func InboundPorts(o *nodecache.Owner, pod nodecache.PodView) (ports []TunnelPort) {
	for _, port := range pod.InboundPorts() {
		ports = append(ports, TunnelPort{Port: port, GRPC: protocolOf(o, pod, port) == plaintextGRPC})
	}
	return ports
}

// acceptedTunnelPorts returns the ports to which callers may open tunnels.
func acceptedTunnelPorts(o *nodecache.Owner, pod nodecache.PodView) []uint16 {
	if pod.Pod == nil || !pod.AcceptsTunnels {
		return nil
	}
	return slices.DeleteFunc(pod.TunnelPorts(), func(port uint16) bool { return IsLimited(o, pod, port) })
}

func (c Candidate) acceptsTunnel() bool {
	return c.NotCalled != NoSuchPort && slices.Contains(acceptedTunnelPorts(c.owner, c.podView), c.Addr.Port())
}

// TunnelCallers returns the callers whose connections to a target are tunneled. A tunnel can reach only the endpoints
// that accept it. While there are others, permissive callers therefore connect directly, unless that may be refused.
func (s Security) TunnelCallers(cs Candidates) redirection.Callers {
	most, least := redirection.NoCallers, redirection.TLSCallers
	for i := range cs {
		switch c := &cs[i]; {
		case !c.isReady():
		case c.acceptsTunnel():
			callers := s.tlsCallers(c.Pod, c.Addr.Port())
			most, least = max(most, callers), min(least, callers)
		case c.podView.Pod != nil || c.Pod.UID == "": // otherwise the EndpointSlice arrived before its pod
			least = redirection.StrictCallers
		}
	}
	if most == redirection.TLSCallers {
		return most
	}
	return min(most, least)
}

// hasOnlyUnknownPods reports whether there are ready candidates, and the agent has seen none of their pods.
func (cs Candidates) hasOnlyUnknownPods() bool {
	return cs.anyReady() && !slices.ContainsFunc(cs, func(c Candidate) bool { return c.isReady() && !c.IsPodUnknown() })
}

// TunnelEndpoints returns the endpoints that accept tunnels. Unknown pods are tried if there are no others.
func (cs Candidates) TunnelEndpoints() []Endpoint {
	tryUnknown := cs.hasOnlyUnknownPods()
	accepting := slices.DeleteFunc(slices.Clone(cs), func(c Candidate) bool {
		return !c.acceptsTunnel() && (!tryUnknown || !c.IsPodUnknown())
	})
	es := accepting.Endpoints("")
	for i := range es {
		es[i].TLS = true
	}
	return es
}
