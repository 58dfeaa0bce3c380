package routes

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/nodecache"
)

// All redirected gRPC calls to a destination use one shared cluster, which Envoy selects without Lua. A destination is split
// while its pods serve different gRPC services. The route table then lists it, and its calls use a cluster per service.

// reloadSplit recomputes which ports of a Service are split. It runs for every Service, whether or not it has callers,
// because the route table must be right before a sidecar's first call.
func (r *update) reloadSplit(name nodecache.Name) {
	addrs := r.SplitAddrs(r.Service(name), r.x.split[name])
	delete(r.x.unsplit, name)
	if len(addrs) > len(r.x.split[name]) && len(addrs) > r.x.roomForSplit(name) {
		addrs = addrs[:r.x.roomForSplit(name)]
		put(&r.x.unsplit, name, struct{}{})
	}
	if slices.Equal(addrs, r.x.split[name]) {
		return
	}
	r.x.split[name] = addrs
	r.stale |= staleSharedTable
	r.changesOfServices++
	if len(addrs) == 0 {
		delete(r.x.split, name)
	}
}

// roomForSplit returns how many destinations of a Service may be split. Every sidecar's route table lists them.
func (x *Index) roomForSplit(service nodecache.Name) int {
	room := x.options.Scale.Of(budget.SplitPorts)
	for name, addrs := range x.split {
		if name.Namespace == service.Namespace && name != service {
			room -= len(addrs)
		}
	}
	return room
}

// SplitAddrs returns the split destinations, sorted.
func (x *Index) SplitAddrs() []netip.AddrPort {
	addrs := slices.Concat(slices.Collect(maps.Values(x.split))...)
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return addrs
}

// IsShared reports whether a destination is neither split nor hedged.
func (x *Index) IsShared(to netip.AddrPort) bool {
	for s := range membersOf(x.hedged) {
		if s.object != nil && slices.Contains(s.object.ClusterIPs, to.Addr()) {
			return false
		}
	}
	for _, addrs := range x.split {
		if slices.Contains(addrs, to) {
			return false
		}
	}
	return true
}
