package nodecache

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

// ServiceView is an immutable view of a Service.
type ServiceView struct {
	*KubeService
	// Slices is sorted by name.
	Slices []*EndpointSlice
	// Endpoints holds the endpoints of all slices, sorted by address. An endpoint appears once for each slice that
	// lists it, since it may be moving between slices or have ports in both.
	Endpoints []ServiceEndpoint
}

// ServiceEndpoint is an endpoint of a Service, with its pod.
type ServiceEndpoint struct {
	*Endpoint
	Slice *EndpointSlice
	// Addr is the address to call, or the zero value if there is none.
	Addr netip.Addr
	// Pod has a nil [Pod] if the endpoint references no pod, or an unknown one.
	Pod PodView
	// NodeState is the state of the endpoint's node, as specified by its pod or else by its slice.
	NodeState NodeState
	// State determines whether the endpoint receives calls. It becomes Absent as soon as the pod is deleted or not
	// ready, without waiting for the slice. It becomes Serving only when the slice marks the endpoint as ready.
	State PodState
	// Reason explains why State is Absent. It is empty for other states.
	Reason string
}

// ReasonEndpointNotReady is the [ServiceEndpoint.Reason] of an endpoint that is not ready in its slice.
const ReasonEndpointNotReady = "its EndpointSlice does not say that it is ready"

// HasService reports whether a Kubernetes Service exists, without building its view.
func (d *Directory) HasService(name Name) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	rec := d.services.byName[name]
	return rec != nil && rec.service != nil
}

// BalancesPods reports whether a Service has [KubeService.BalancesPods], without building its view.
func (d *Directory) BalancesPods(name Name) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	rec := d.services.byName[name]
	return rec != nil && rec.service != nil && rec.service.BalancesPods
}

// Service returns a view of a Kubernetes Service, or nil if it does not exist.
func (d *Directory) Service(name Name) *ServiceView {
	d.mu.RLock()
	defer d.mu.RUnlock()
	rec := d.services.byName[name]
	if rec == nil || rec.service == nil {
		return nil
	}
	v := &ServiceView{KubeService: rec.service}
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
			v.Endpoints = append(v.Endpoints, d.serviceEndpoint(v.KubeService, s, &s.Endpoints[i]))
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
		out.State, out.Reason = Absent, p.Reason // more specific than ReasonEndpointNotReady
	case out.State == Absent && (p.State != OnNotReadyNode || svc.NotReady):
	case out.Pod.Shadowed && out.Addr == p.Addr:
		out.State, out.Reason = Absent, "its IP address belongs to another running pod"
	case !svc.NotReady:
		out.State, out.Reason = p.stateOf(e), ""
	}
	return out
}
