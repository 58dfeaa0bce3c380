package endpoints

import (
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// podlessKind has the properties of an endpoint without a known pod that affect the rule and the profile of a port.
type podlessKind struct {
	slice        *nodecache.EndpointSlice
	state        nodecache.PodState
	reason       string
	hasTargetRef bool
	listsAddrs   bool
	hasAddr      bool
	isIPv6       bool
	isOnThisNode bool
}

// Condense returns a resolver and a view in which a Service has only one of each kind of endpoint without a known pod.
// Use them to classify all ports of the Service, and never to list its endpoints. The work would otherwise be the product
// of the ports and the endpoints, and such endpoints need no running pod. v may be nil.
func (r *Resolver) Condense(v *nodecache.ServiceView) (*Resolver, *nodecache.ServiceView) {
	lacksPod := func(e nodecache.ServiceEndpoint) bool { return e.Pod.Pod == nil }
	if v == nil || len(v.Ports) <= 1 || !slices.ContainsFunc(v.Endpoints, lacksPod) {
		return r, v
	}
	view := *v
	view.Endpoints = nil
	seen := map[podlessKind]bool{}
	for _, e := range v.Endpoints {
		if lacksPod(e) && !r.hasPodAt(&e) {
			kind := r.kindOf(&e)
			if seen[kind] {
				continue
			}
			seen[kind] = true
		}
		view.Endpoints = append(view.Endpoints, e)
	}
	condensed := *r
	condensed.services = map[nodecache.Name]*nodecache.ServiceView{v.Key(): &view}
	return &condensed, &view
}

func (r *Resolver) hasPodAt(e *nodecache.ServiceEndpoint) bool {
	_, ok := r.dir.PodViewAt(e.Addr)
	return ok
}

func (r *Resolver) kindOf(e *nodecache.ServiceEndpoint) podlessKind {
	return podlessKind{
		slice:        e.Slice,
		state:        e.State,
		reason:       e.Reason,
		hasTargetRef: e.Endpoint.Pod != "",
		listsAddrs:   len(e.Addrs) > 0,
		hasAddr:      e.Addr.IsValid(),
		isIPv6:       e.Addr.Is6(),
		isOnThisNode: e.Node == r.node,
	}
}
