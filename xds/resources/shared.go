package resources

import (
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// This file follows the changes between a shared cluster and a cluster per gRPC service; see [routes.Index.IsShared].

// SplitDestinations returns the destinations whose pods serve different gRPC services, sorted.
func (c *Compiler) SplitDestinations() []netip.AddrPort {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.routes.SplitAddrs()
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
		case c.routes.IsShared(to):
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
	return RedirectedCluster(number, clustername.SharedService), c.routes.IsShared(to)
}

// ClusterLabel returns a cluster's name for display. It omits the part of a shared cluster's name that only looks like
// a gRPC service.
func ClusterLabel(cluster string) string {
	if ref := clustername.Parse(cluster); ref.IsShared() || ref.IsMember {
		return RedirectedCluster(ref.Number, "")
	}
	return cluster
}
