package resources

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
)

// onDemandBackendScope returns the scope of the backends that a namespace's on-demand tables do not reference. The name
// satisfies [xds.Scope.OnDemand], so only clients with all clusters receive them.
func onDemandBackendScope(namespace string) xds.Scope { return xds.DemandScope("backend/" + namespace) }

// scope returns the scope of a backend, or [xds.Shared] if the tables do not reference it.
func (t tableContents) scope(namespace string, b clustername.Backend) xds.Scope {
	switch isLoaded, ok := t.backends[b]; {
	case !ok:
		return xds.Shared
	case isLoaded:
		return xds.BackendScope(namespace)
	}
	return onDemandBackendScope(namespace)
}

// except returns the backends that other lacks or has in another scope, sorted.
func (t tableContents) except(other tableContents) (backends []clustername.Backend) {
	for b, isLoaded := range t.backends {
		if there, ok := other.backends[b]; !ok || there != isLoaded {
			backends = append(backends, b)
		}
	}
	slices.SortFunc(backends, clustername.Backend.Compare)
	return backends
}

// setContents records the contents of a namespace's tables, and publishes the difference in their backends. c.mu must be
// held.
func (c *Compiler) setContents(namespace string, current tableContents) {
	old := c.tables[namespace]
	c.tables[namespace] = current
	if current.services == nil {
		delete(c.tables, namespace)
	}

	added, uncompiled := current.except(old), map[nodecache.Name]*routedService{}
	for _, b := range added {
		s := c.routed[b.Service]
		put(&s.references, b, s.references[b]+1)
		if s.backends[b] == nil {
			uncompiled[b.Service] = s
		}
	}
	for _, b := range old.except(current) {
		c.removeCluster(b.String(), old.scope(namespace, b))
		c.releaseBackend(b)
	}
	for _, s := range uncompiled {
		c.compileBackends(c.resolver(c.dir), s, s.uses(), false)
	}
	for _, b := range added {
		c.publishBackend(namespace, b)
	}
	for name := range old.services {
		if _, ok := current.services[name]; !ok && c.routed[name] != nil {
			c.routed[name].encoded = nil // any other table that holds the rules encodes them again
		}
	}
}

// releaseBackend drops one reference to a backend. c.mu must be held.
func (c *Compiler) releaseBackend(b clustername.Backend) {
	s := c.routed[b.Service]
	s.references[b]--
	if s.references[b] > 0 {
		return
	}
	delete(s.references, b)
	c.setBackend(s, b, nil)
	c.dropIfUnused(b.Service)
}
