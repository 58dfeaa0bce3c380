package resources

import (
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// invalidation selects the clusters whose inputs have changed.
type invalidation struct {
	// namespace restricts all and services to the clusters of one namespace's clients. Empty means every namespace.
	namespace string
	all       bool
	// services selects the clusters for calls to these Kubernetes Services.
	services []nodecache.Name
	// grpcServices selects clusters for calls that are addressed only by gRPC service name.
	grpcServices map[serviceID]struct{}
	// redirected selects the clusters that are named after a redirect address.
	redirected bool
}

func (in *invalidation) covers(namespace string) bool {
	return in.namespace == "" || in.namespace == namespace
}

// recompile compiles the selected clusters and the stale dependents, and publishes what has changed. Every input of a
// cluster invalidates it through this method. If r is nil, it compiles only the clusters of gRPC services, which do not
// need the directory. c.mu must be held.
func (c *Compiler) recompile(r *endpoints.Resolver, in invalidation) {
	c.recompileServices(&in)
	if r == nil {
		return
	}
	c.recompileBackends(&in)
	c.recompileAuthorities(r, &in)
	c.recompileRequested(r, &in)
}

func (c *Compiler) recompileServices(in *invalidation) {
	ids := slices.Collect(maps.Keys(in.grpcServices))
	if in.all {
		for name, ns := range c.namespaces {
			if in.covers(name) {
				for service := range ns.services {
					ids = append(ids, serviceID{name, service})
				}
			}
		}
	}
	slices.SortFunc(ids, serviceID.compare)
	for _, id := range ids {
		c.compileService(id)
	}
}

func (c *Compiler) recompileBackends(in *invalidation) {
	for _, name := range selectServices(in, c.backends) {
		for _, b := range sortedKeys(c.backends[name], clustername.Backend.Compare) {
			if in.all && in.namespace == "" { // an input that all namespaces share
				c.renderBackend(c.backends[name][b])
			}
			for namespace := range c.modes {
				if in.covers(namespace) {
					c.publishBackend(namespace, b)
				}
			}
		}
	}
}

func (c *Compiler) recompileAuthorities(r *endpoints.Resolver, in *invalidation) {
	for _, set := range c.authorityClusters {
		if in.covers(set.namespace) {
			for _, name := range selectServices(in, set.clusters) {
				c.compileAuthorityClusters(r, set, name)
			}
		}
	}
}

func (c *Compiler) recompileRequested(r *endpoints.Resolver, in *invalidation) {
	if in.all || in.redirected {
		for _, q := range c.requested {
			if in.all && in.covers(q.namespace) || in.redirected && q.ref.Number.IsValid() {
				c.dependents.mark(&q.dependent)
			}
		}
		for _, p := range c.proxyless {
			if in.all && in.covers(p.namespace) {
				c.dependents.mark(&p.dependent)
			}
		}
	}
	c.dependents.markServices(r, in.services) // the index has no namespaces
	c.dependents.compileStale(r)
}

// selectServices returns the invalidated Services, given those that have clusters of some kind.
func selectServices[V any](in *invalidation, compiled map[nodecache.Name]V) []nodecache.Name {
	if in.all {
		return slices.Collect(maps.Keys(compiled))
	}
	return in.services
}
