package resources

import (
	"maps"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// ProxylessSteering determines how proxyless clients balance their calls across a pool.
type ProxylessSteering struct {
	// Weights has the members without a full share, by [PoolMember.ID]. A member with 0 gets calls only if no other member
	// accepts connections.
	Weights map[string]float64
	// KeepLeastRequest lets gRPC libraries that implement least request ignore the weights above 0. No library can
	// combine the two.
	KeepLeastRequest bool
	// NeedsReports asks for load reports that are fair samples of each pod. Libraries without least request then pick at
	// random. It also overrides another pool with the same pods, whose weights would hide pods from the reports.
	NeedsReports bool
}

// ignoredWeight is the weight from which a member alone is no reason to give proxyless clients the sidecars' weights.
const ignoredWeight = 0.7

// forProxyless returns the weights for proxyless clients, and how they apply them.
func (s *Steering) forProxyless() (map[string]float64, endpoints.Weighing) {
	if p := s.Proxyless; p != nil {
		if p.KeepLeastRequest {
			return maps.Clone(p.Weights), endpoints.RoundRobinLibraries
		}
		return maps.Clone(p.Weights), endpoints.AllLibraries
	}
	avoided := map[string]float64{}
	for _, a := range s.Adjustments {
		switch {
		case a.Weight <= 0 || a.Weight >= ignoredWeight:
		case a.Weight <= ComparedWeight && !a.Member.Remote:
			avoided[a.Member.ID] = 0
		default:
			return nil, endpoints.AsSidecars
		}
	}
	return avoided, endpoints.NoLibraries
}

// AddProxylessClient gives the clusters of a namespace's gRPC services endpoints whose load reports name the pods. Without
// it, proxyless clients share the sidecars' endpoints unless these have weights. The effect ends when the namespace's
// cluster modes for such clients are pruned.
func (c *Compiler) AddProxylessClient(namespace string) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.hasProxyless[namespace] {
		c.hasProxyless[namespace] = true
		c.recompile(nil, invalidation{namespace: namespace, all: true})
	}
	return c.takeUpdate()
}
