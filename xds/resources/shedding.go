package resources

import (
	"math"

	"github.com/fingerpost/fingerpost/xds/envoy"
)

// SheddingPolicy is the part of a pool's traffic policy that concerns load shedding.
type SheddingPolicy struct {
	Enabled bool
	// MaxRequests is the lowest configured limit for a client's calls in flight, or [math.MaxUint32]. A limit in
	// [SheddingRuntime] replaces the configured limit, so it must be lower.
	MaxRequests uint32
}

// PoolShedding returns a pool's policy for load shedding.
func (c *Compiler) PoolShedding(dir Services, id PoolID) SheddingPolicy {
	c.mu.RLock()
	defer c.mu.RUnlock()
	cluster := c.poolCluster(c.resolver(dir), id)
	s := SheddingPolicy{Enabled: cluster.Policy != nil && cluster.Policy.LoadShedding, MaxRequests: math.MaxUint32}
	if s.Enabled && cluster.Policy.MaxRequests > 0 {
		s.MaxRequests = cluster.Policy.MaxRequests
	}
	for _, e := range cluster.Endpoints { // the cluster for one gRPC service can have another workload's policy
		if !e.LastResort && e.Pod.Policy != nil && e.Pod.Policy.MaxRequests > 0 {
			s.MaxRequests = min(s.MaxRequests, e.Pod.Policy.MaxRequests)
		}
	}
	return s
}

// SheddingRuntime returns the runtime values that limit a sidecar's calls in flight, given by cluster name. It returns
// nil if there are no limits.
func SheddingRuntime(limits map[string]uint32) map[string]float64 {
	if len(limits) == 0 {
		return nil
	}
	values := map[string]float64{envoy.RuntimeShedding: 100}
	for cluster, limit := range limits {
		values[envoy.MaxRequestsKey(cluster)] = float64(limit)
	}
	return values
}
