package resources

import (
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// keptPods has the pods that the open connections to one destination keep. All clusters of a redirect address share it,
// because a connection's calls can move to another cluster when its Service is deleted.
type keptPods struct {
	endpoints.LastReady
	clusters int
}

// holdKeptPods gives a new requested cluster the pods of its destination. c.mu must be held.
func (c *Compiler) holdKeptPods(q *requestedCluster) {
	q.kept = c.keptPods[q.ref.Number]
	if q.kept == nil {
		q.kept = &keptPods{}
	}
	q.kept.clusters++
	if q.ref.Number.IsValid() {
		put(&c.keptPods, q.ref.Number, q.kept)
	}
}

// releaseKeptPods undoes [Compiler.holdKeptPods]. c.mu must be held.
func (c *Compiler) releaseKeptPods(q *requestedCluster) {
	q.kept.clusters--
	if q.kept.clusters == 0 {
		delete(c.keptPods, q.ref.Number)
	}
}

// keepOpenConnections gives a target without endpoints the pods that were ready last, if its calls come through redirected
// connections. Those include the calls that name a headless Service.
func (q *requestedCluster) keepOpenConnections(r *endpoints.Resolver, t *endpoints.Target) {
	wasHeadless := t.Reason != "" && q.kept.HasPods() // a sidecar uses the cluster until it has its next table
	switch {
	case q.ref.IsTunnel(): // an open tunnel needs no cluster
	case q.ref.Kind == clustername.Authority && !q.isHeadless && !wasHeadless:
		q.kept.LastReady = endpoints.LastReady{}
	default:
		r.KeepOpenConnections(&q.kept.LastReady, t, q.ref.IsShared(), time.Now())
	}
}

// KeptAddrs returns the addresses of the Services whose open connections would survive their deletion, or have.
func (c *Compiler) KeptAddrs() map[netip.Addr]bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	addrs := map[netip.Addr]bool{}
	for number, kept := range c.keptPods {
		if to, ok := c.options.Destination(number); ok && kept.HasPods() && !kept.IsSplit() {
			addrs[to.Addr()] = true
		}
	}
	return addrs
}
