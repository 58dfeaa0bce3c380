package resources

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// All redirected gRPC calls to a destination use one shared cluster, which Envoy selects
// without Lua. A destination is split while its pods serve different gRPC services. The route table then lists it, and
// its calls use a cluster per service.

// reloadSplit recomputes which ports of a Service are split. It runs for every Service, whether or not it has callers,
// because the route table must be right before a sidecar's first call.
func (r *routeUpdate) reloadSplit(name nodecache.Name) {
	addrs := r.SplitAddrs(r.Service(name), r.c.split[name])
	delete(r.c.unsplit, name)
	if len(addrs) > len(r.c.split[name]) && len(addrs) > r.c.roomForSplit(name) {
		addrs = addrs[:r.c.roomForSplit(name)]
		put(&r.c.unsplit, name, struct{}{})
	}
	if slices.Equal(addrs, r.c.split[name]) {
		return
	}
	r.c.split[name] = addrs
	r.stale |= staleSharedTable
	r.changesOfServices++
	if len(addrs) == 0 {
		delete(r.c.split, name)
	}
}

// roomForSplit returns how many destinations of a Service may be split. Every sidecar's route table lists them. c.mu must
// be held.
func (c *Compiler) roomForSplit(service nodecache.Name) int {
	room := c.scale.Of(budget.SplitPorts)
	for name, addrs := range c.split {
		if name.Namespace == service.Namespace && name != service {
			room -= len(addrs)
		}
	}
	return room
}

// splitAddrs returns the split destinations, sorted. c.mu must be held for reading or writing.
func (c *Compiler) splitAddrs() []netip.AddrPort {
	addrs := slices.Concat(slices.Collect(maps.Values(c.split))...)
	addrs = slices.AppendSeq(addrs, maps.Values(c.keptPods.split))
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return slices.Compact(addrs)
}

// SplitDestinations returns the destinations whose pods serve different gRPC services, sorted.
func (c *Compiler) SplitDestinations() []netip.AddrPort {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.splitAddrs()
}

// SuccessorClusters returns the clusters that a client needs in place of those that it has requested, because their
// destination has become split or is no longer split.
func (c *Compiler) SuccessorClusters(dir Services, client Client, requested []string) (successors []string) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, name := range requested {
		ref := clustername.Parse(name)
		if ref.Kind != clustername.Redirected || ref.GRPC == "" || ref.IsMember {
			continue
		}
		switch to, known := c.options.Destination(ref.Number); {
		case !known:
		case c.isShared(to):
			successors = append(successors, RedirectedCluster(ref.Number, clustername.SharedService))
		case ref.IsShared():
			for _, s := range c.resolver(dir).Resolve(client.Namespace, to.String(), "").Candidates.Services() {
				successors = append(successors, RedirectedCluster(ref.Number, s))
			}
		}
	}
	slices.Sort(successors)
	return slices.DeleteFunc(slices.Compact(successors), func(name string) bool { return slices.Contains(requested, name) })
}

// keepProfile restricts the target of a shared cluster to the pods that serve all that the destination served before
// it was split. A sidecar receives endpoints before routes, so it briefly still uses the shared cluster. If the
// destination was already split when the cluster was requested, its oldest pod stands for the time before.
func (q *requestedCluster) keepProfile(t *endpoints.Target) {
	if !q.ref.IsShared() {
		return
	}
	if profile, isSplit := t.Candidates.Profile(); !isSplit || q.profile == nil {
		q.profile = profile
	}
	t.Narrow(q.profile)
}

// SharedCluster returns the cluster of all gRPC calls to a redirect address that no route matches. It returns false if
// sidecars use a [RedirectedCluster] per service instead.
func (c *Compiler) SharedCluster(number netip.Addr) (string, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	to, _ := c.options.Destination(number)
	return RedirectedCluster(number, clustername.SharedService), c.isShared(to)
}

// isShared reports whether a destination is neither split nor hedged. c.mu must be held for reading or writing.
func (c *Compiler) isShared(to netip.AddrPort) bool {
	for s := range membersOf(c.hedged) {
		if s.service != nil && slices.Contains(s.service.ClusterIPs, to.Addr()) {
			return false
		}
	}
	for _, addrs := range c.split {
		if slices.Contains(addrs, to) {
			return false
		}
	}
	return !slices.Contains(slices.Collect(maps.Values(c.keptPods.split)), to)
}

// ClusterLabel returns a cluster's name for display. It omits the part of a shared cluster's name that only looks like
// a gRPC service.
func ClusterLabel(cluster string) string {
	if ref := clustername.Parse(cluster); ref.IsShared() || ref.IsMember {
		return RedirectedCluster(ref.Number, "")
	}
	return cluster
}
