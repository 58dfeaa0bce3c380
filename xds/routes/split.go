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
	addrs = slices.AppendSeq(addrs, maps.Values(x.keptSplit))
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return slices.Compact(addrs)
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
	return !slices.Contains(slices.Collect(maps.Values(x.keptSplit)), to)
}

// KeepSplit keeps a destination split even if its Service is gone, until it is called with the same key and the zero
// address.
func (x *Index) KeepSplit(key string, to netip.AddrPort) {
	if x.keptSplit[key] == to {
		return
	}
	if to.IsValid() {
		put(&x.keptSplit, key, to)
	} else {
		delete(x.keptSplit, key)
	}
	for namespace := range x.callers {
		x.markStale(namespace, staleSharedTable|x.urgencyOf(namespace))
	}
}

// StaysSplit reports whether [Index.KeepSplit] has an address for the key.
func (x *Index) StaysSplit(key string) bool { return x.keptSplit[key].IsValid() }
