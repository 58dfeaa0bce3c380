package balance

import (
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/sampling"
	"github.com/fingerpost/fingerpost/agent/internal/shedding"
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

// poolOf returns the pool of a cluster. It calls resolve at most lookups times, and decrements that number.
func (s *client) poolOf(cluster string, now time.Time, lookups *int,
	resolve func(namespace, cluster string) (resources.PoolID, bool),
) (resources.PoolID, bool) {
	if now.Sub(s.clearedAt) > clusterAge || len(s.clusters) >= maxClusters {
		clear(s.clusters)
		s.clearedAt = now
	}
	id, cached := s.clusters[cluster]
	if !cached && *lookups > 0 {
		*lookups--
		if resolved, ok := resolve(s.namespace, cluster); ok {
			id = resolved
		}
		s.clusters[cluster] = id
	}
	return id, id != resources.PoolID{}
}
