package balance

import (
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/agent/internal/balance/shedding"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// forgetSidecarAfter is how long a silent client is kept.
	forgetSidecarAfter = time.Minute
	// A client caches the pools of at most maxClusters clusters, for clusterAge. Each evaluation resolves at most
	// maxLookups of them.
	maxClusters, maxLookups = 512, 32
	clusterAge              = 30 * time.Second
)

// client is the state of a calling pod.
type client struct {
	pod       string
	namespace string
	seenAt    time.Time
	// clusters caches the pool of each cluster. The zero PoolID means that a cluster has none.
	clusters  map[string]resources.PoolID
	clearedAt time.Time
}

// sidecar is a client that samples and sheds calls.
type sidecar struct {
	*client
	sampler *sampling.Sampler
	limits  *shedding.Sidecar
}

func newClient(pod string) *client {
	namespace, _, _ := strings.Cut(pod, "/")
	return &client{pod: pod, namespace: namespace, clusters: map[string]resources.PoolID{}}
}

func newSidecar(pod string, sampler *sampling.Sampler) *sidecar {
	return &sidecar{client: newClient(pod), sampler: sampler, limits: shedding.NewSidecar(pod, sampler)}
}

// poolOf returns a cluster's pool, creating it if necessary. It returns nil if there is none or the namespace has no room.
// It resolves at most lookups clusters, and decrements that number.
func (b *Balancer) poolOf(from *client, cluster string, lookups *int, now time.Time) *pool {
	if now.Sub(from.clearedAt) > clusterAge || len(from.clusters) >= maxClusters {
		clear(from.clusters)
		from.clearedAt = now
	}
	id, cached := from.clusters[cluster]
	if !cached && *lookups > 0 {
		*lookups--
		if resolved, ok := b.o.PoolOf(from.namespace, cluster); ok {
			id = resolved
		}
		from.clusters[cluster] = id
	}
	if id != (resources.PoolID{}) && b.pools[id] == nil && b.hasRoom(id.Namespace) {
		b.pools[id] = newPool(id, now)
		b.account(id.Namespace, b.pools[id].size())
	}
	return b.pools[id]
}
