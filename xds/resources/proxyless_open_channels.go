package resources

import (
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// A direct connection keeps working if its pod becomes unready, or if its Service is deleted or selects other pods. A
// proxyless client closes the connections to all pods that its assignment omits, so the assignment keeps the pods that were
// ready last; see [endpoints.LastReady].

// keepOpenChannels gives the target of a backend's cluster the pods that were ready last, if it has no endpoints. c.mu must
// be held.
func (c *Compiler) keepOpenChannels(r *endpoints.Resolver, p *proxylessName, t *endpoints.Target) {
	if p.kept == nil && len(t.Candidates.Endpoints("")) == 0 {
		p.kept = c.findKeptPods(p)
	}
	if p.kept == nil {
		p.kept = &endpoints.LastReady{}
	}
	r.KeepOpenConnections(p.kept, t, false, time.Now())
}

// findKeptPods returns the pods of another cluster for the same Service port, or nil. A channel moves between such clusters
// when its routes change. c.mu must be held.
func (c *Compiler) findKeptPods(p *proxylessName) *endpoints.LastReady {
	ref := clustername.Parse(p.name)
	for _, other := range c.proxyless {
		if other.namespace != p.namespace || !other.keepsPods() {
			continue
		}
		if otherRef := clustername.Parse(other.name); otherRef.Service == ref.Service && otherRef.Port == ref.Port {
			return other.kept
		}
	}
	return nil
}

// keepsPods reports whether a cluster has pods that its channels would keep. p may be nil.
func (p *proxylessName) keepsPods() bool { return p != nil && p.kept != nil && p.kept.HasPods() }

// outlivesService reports whether a listener must keep its routes although its Service is deleted, because they still lead
// to pods. c.mu must be held.
func (c *Compiler) outlivesService(r *endpoints.Resolver, listener *proxylessName) bool {
	isServedByName := c.published[xds.ID{Type: xds.Listener, Name: listener.name, Scope: xds.APIScope(listener.namespace)}] != nil
	if r.Service(listener.backend.Service) != nil || isServedByName {
		return false
	}
	for _, name := range envoy.APIClusters(listener.routes.current...) {
		if c.proxyless[proxylessID{listener.namespace, xds.Cluster, name}].keepsPods() {
			return true
		}
	}
	return false
}
