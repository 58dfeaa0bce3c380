package resources

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
)

// Every sidecar has the rules of all routes, because Envoy cannot hold a call while it fetches them. With more than
// [Options.MaxPreloadedBackends], it requests the backends of other namespaces' routes like any other cluster.

// onDemandBackendScope returns the scope of the backends that a namespace's sidecars do not preload. The name satisfies
// [xds.Scope.OnDemand].
func onDemandBackendScope(namespace string) xds.Scope { return xds.DemandScope("backend/" + namespace) }

// tableBackends are the backends that a namespace's route tables reference.
type tableBackends struct {
	isPreloaded map[clustername.Backend]bool
	// onDemand has the cluster names for each Service whose routes load their backends on demand.
	onDemand map[nodecache.Name][]string
}

// add adds the backends of a Service port's routes.
func (t tableBackends) add(parent nodecache.Name, backends []clustername.Backend, onDemand bool) {
	for _, b := range backends {
		isPreloaded := !onDemand || b.Mirror != "" // Envoy does not request mirrors
		if t.isPreloaded[b] = t.isPreloaded[b] || isPreloaded; !isPreloaded {
			t.onDemand[parent] = append(t.onDemand[parent], b.String())
		}
	}
}

// scope returns the scope of a backend, or [xds.Shared] if the tables do not reference it.
func (t tableBackends) scope(namespace string, b clustername.Backend) xds.Scope {
	switch isPreloaded, ok := t.isPreloaded[b]; {
	case !ok:
		return xds.Shared
	case isPreloaded:
		return xds.BackendScope(namespace)
	}
	return onDemandBackendScope(namespace)
}

// except returns the backends that other lacks or has in another scope, sorted.
func (t tableBackends) except(other tableBackends) (backends []clustername.Backend) {
	for b, isPreloaded := range t.isPreloaded {
		if there, ok := other.isPreloaded[b]; !ok || there != isPreloaded {
			backends = append(backends, b)
		}
	}
	slices.SortFunc(backends, clustername.Backend.Compare)
	return backends
}

// setBackends replaces the backends of a namespace, and publishes the difference. c.mu must be held.
func (c *Compiler) setBackends(namespace string, current tableBackends) {
	old := c.backends[namespace]
	c.backends[namespace] = current
	for _, b := range old.except(current) {
		c.removeCluster(b.String(), old.scope(namespace, b))
	}
	for _, b := range current.except(old) {
		c.publishBackend(namespace, b)
	}
}

// preloadsAllBackends reports whether the cluster has few enough routes. c.mu must be held for reading or writing.
func (c *Compiler) preloadsAllBackends() bool {
	n := 0
	for _, backends := range c.named {
		n += len(backends)
	}
	return c.options.MaxPreloadedBackends == 0 || n <= c.options.MaxPreloadedBackends
}

// RouteClusters returns the on-demand backends that a sidecar needs to keep calling its upstreams without an agent,
// sorted: those of its declared dependencies, and those that share a routed Service with a called cluster.
func (c *Compiler) RouteClusters(dir Services, namespace string, ds []nodecache.Dependency, called map[string]bool) (names []string) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	onDemand := c.backends[namespace].onDemand
	if len(onDemand) == 0 {
		return nil
	}
	for _, d := range ds {
		if d.Authority != "" {
			names = append(names, onDemand[c.resolver(dir).Resolve(namespace, d.Authority, d.Service).Service]...)
		}
	}
	for _, clusters := range onDemand {
		if slices.ContainsFunc(clusters, func(name string) bool { return called[name] }) {
			names = append(names, clusters...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
