package nodecache

import (
	"net/netip"
	"slices"
)

// EndpointSlice is an EndpointSlice of a Service. It is immutable once it was given to a
// [Directory].
type EndpointSlice struct {
	UID       string
	Namespace string
	Name      string
	// Service is the name of its Service in the same namespace; empty if it belongs to none.
	Service string
	// Ports are the TCP ports.
	Ports []EndpointPort
	// AnyPort is set if the slice restricts no port, as that of a headless Service without
	// ports.
	AnyPort   bool
	Endpoints []Endpoint
}

// EndpointPort is a port of the endpoints of an [EndpointSlice]. It has the name of the Service
// port that leads to it.
type EndpointPort struct {
	Name        string
	AppProtocol string
	Port        uint16
}

// Endpoint is an endpoint of an [EndpointSlice].
type Endpoint struct {
	// Pod is the UID of the pod; empty if the endpoint names none.
	Pod string
	// Addrs are unmapped. Clients use the first one (EndpointSlice API, "addresses"). An
	// endpoint without addresses has that of its pod.
	Addrs []netip.Addr
	// Node and Zone are empty if the slice does not say them.
	Node, Zone string
	// Hostname is the DNS label of the endpoint under a headless Service; empty if it has none.
	Hostname string
	// Hints say for which callers Kubernetes means the endpoint; nil: for all.
	Hints *TopologyHints
	// Ready, Serving and Terminating are the endpoint's conditions, with defaults filled in. A
	// Service that publishes addresses which are not ready sets Ready for them.
	Ready, Serving, Terminating bool
}

// TopologyHints are the zones and nodes whose callers an endpoint is meant for. Kubernetes
// writes them by the Service's trafficDistribution. They are immutable.
type TopologyHints struct{ Zones, Nodes []string }

func (h *TopologyHints) equal(i *TopologyHints) bool {
	return h == i || h != nil && i != nil && slices.Equal(h.Zones, i.Zones) && slices.Equal(h.Nodes, i.Nodes)
}

// Key is the name of the slice.
func (s *EndpointSlice) Key() Name { return Name{s.Namespace, s.Name} }

// Equal reports whether two slices are the same in every field.
func (s *EndpointSlice) Equal(t *EndpointSlice) bool {
	return s.UID == t.UID && s.Namespace == t.Namespace && s.Name == t.Name && s.Service == t.Service &&
		s.AnyPort == t.AnyPort && slices.Equal(s.Ports, t.Ports) && slices.EqualFunc(s.Endpoints, t.Endpoints, Endpoint.equal)
}

func (e Endpoint) equal(f Endpoint) bool {
	return e.Pod == f.Pod && e.Node == f.Node && e.Zone == f.Zone && e.Hostname == f.Hostname &&
		e.Ready == f.Ready && e.Serving == f.Serving && e.Terminating == f.Terminating &&
		slices.Equal(e.Addrs, f.Addrs) && e.Hints.equal(f.Hints)
}

// State says whether the endpoint gets calls. A Draining endpoint gets calls only if no other is
// Serving.
func (e *Endpoint) State() PodState {
	switch {
	case e.Ready:
		return Serving
	case e.Serving && e.Terminating:
		return Draining
	}
	return Absent
}

// address is that of the endpoint, else that of its pod, which can be nil.
func (e *Endpoint) address(p *Pod) netip.Addr {
	switch {
	case len(e.Addrs) > 0:
		return e.Addrs[0]
	case p != nil:
		return p.Addr
	}
	return netip.Addr{}
}

// hasAnyPort reports whether the Service leads to every port of the slice's endpoints. That is
// so only for a headless Service.
func (s *EndpointSlice) hasAnyPort(svc *KubeService) bool { return s.AnyPort && svc.Headless }

// Target returns the port of the slice's endpoints to which a port of the Service leads: the one
// of the same name. It returns false if there is none, as for a targetPort whose name no port of
// the pods has.
func (s *EndpointSlice) Target(svc *KubeService, port ServicePort) (uint16, bool) {
	for _, p := range s.Ports {
		if p.Name == port.Name && p.Port != 0 {
			return p.Port, true
		}
	}
	return port.Port, s.hasAnyPort(svc)
}
