package nodecache

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

// ServiceView is an immutable view of a Service.
type ServiceView struct {
	*Front // the Service
	// Slices is sorted by name.
	Slices []*EndpointSlice
	// Endpoints are those of all slices, sorted by address. An endpoint that is in several slices
	// is there for each: it can be moving between them, or have ports in both.
	Endpoints []ServiceEndpoint
}

// ServiceEndpoint is an endpoint of a Service, with its pod.
type ServiceEndpoint struct {
	*Endpoint
	Slice *EndpointSlice
	// Addr is the address that is called; zero if there is none.
	Addr netip.Addr
	// Pod has no [Pod] if the endpoint names none, or one that the directory does not know.
	Pod PodView
	// NodeState is the state of the endpoint's node: that of its pod, else that of its slice.
	NodeState NodeState
	// State says whether the endpoint gets calls. A pod that was deleted or is not ready any more
	// leaves its endpoints before the slice says so. An endpoint becomes ready by its slice alone.
	State PodState
	// Reason is why the state is Absent; empty for other states.
	Reason string
}

// ReasonEndpointNotReady is the [ServiceEndpoint.Reason] of an endpoint that its slice does not
// call ready.
const ReasonEndpointNotReady = "its EndpointSlice does not say that it is ready"

// Service returns the view of a Kubernetes Service, nil if there is none.
func (d *Directory) Service(name Name) *ServiceView {
	d.mu.RLock()
	defer d.mu.RUnlock()
	rec := d.services.byName[name]
	if rec == nil || rec.service == nil {
		return nil
	}
	v := &ServiceView{Front: rec.service}
	n := 0
	for _, s := range rec.slices {
		v.Slices = append(v.Slices, s.slice)
		n += len(s.slice.Endpoints)
	}
	slices.SortFunc(v.Slices, func(a, b *EndpointSlice) int { return strings.Compare(a.Name, b.Name) })
	if v.External != "" {
		return v
	}
	v.Endpoints = make([]ServiceEndpoint, 0, n)
	for _, s := range v.Slices {
		for i := range s.Endpoints {
			v.Endpoints = append(v.Endpoints, d.serviceEndpoint(v.Front, s, &s.Endpoints[i]))
		}
	}
	slices.SortStableFunc(v.Endpoints, func(a, b ServiceEndpoint) int {
		return cmp.Or(a.Addr.Compare(b.Addr), cmp.Compare(a.Endpoint.Pod, b.Endpoint.Pod))
	})
	return v
}

// serviceEndpoint joins an endpoint with its pod. d.mu must be held, at least for reading.
func (d *Directory) serviceEndpoint(svc *KubeService, s *EndpointSlice, e *Endpoint) ServiceEndpoint {
	out := ServiceEndpoint{Endpoint: e, Slice: s, State: e.State(), NodeState: d.nodeStates[e.Node]}
	if out.State == Absent {
		out.Reason = ReasonEndpointNotReady
	}
	p := d.pods[e.Pod]
	if p != nil {
		out.Pod = d.podView(p)
	} else if p = d.notServing[e.Pod]; p != nil {
		out.Pod = d.notServingView(p)
	}
	if p != nil {
		out.NodeState = out.Pod.NodeState
	}
	out.Addr = e.address(p)
	switch {
	case p == nil:
	case p.Reason == ReasonDeleted || p.State == Absent && !svc.NotReady:
		out.State, out.Reason = Absent, p.Reason // says more than ReasonEndpointNotReady
	case out.State == Absent && (p.State != OnNotReadyNode || svc.NotReady):
	case out.Pod.Shadowed && out.Addr == p.Addr:
		out.State, out.Reason = Absent, "another pod that is alive has its address"
	case !svc.NotReady:
		out.State, out.Reason = p.stateOf(e), ""
	}
	return out
}
