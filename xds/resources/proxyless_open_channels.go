package resources

import (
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
func (c *Compiler) keepOpenChannels(r *endpoints.Resolver, p *proxylessName, ref clustername.Ref, t *endpoints.Target) {
	if p.kept == nil {
		p.kept = c.keptPods.hold(keyOfBackend(clustername.Backend{Service: ref.Service, Port: ref.Port}))
	}
	c.keptPods.update(r, p.kept, t, false)
	p.keptEndpoints = nil
	if t.IsUnready {
		p.keptEndpoints = t.Candidates.Endpoints(ref.GRPC)
	}
}

// KeptByChannels returns the pods that a namespace's channels to a target still call although their Service has no
// endpoints. A pod can occur more than once.
func (c *Compiler) KeptByChannels(namespace, target string) (kept []EndpointView) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	listener := c.proxyless[proxylessID{namespace, xds.Listener, target}]
	if listener == nil {
		return nil
	}
	for _, name := range listener.clusters {
		if cluster := c.proxyless[proxylessID{namespace, xds.Cluster, name}]; cluster != nil {
			for _, e := range cluster.keptEndpoints {
				kept = append(kept, newEndpointView(e))
			}
		}
	}
	return kept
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
