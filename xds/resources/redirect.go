package resources

import (
	"maps"
	"net/netip"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// RedirectedCluster returns the cluster name for calls to the gRPC service on a connection with the given redirect
// address. service is empty for non-gRPC requests.
func RedirectedCluster(number netip.Addr, service string) string {
	return clustername.ForRedirected(number, service).Name
}

// RedirectHeader is the request header in which a sidecar records a call's redirect address. It never leaves the
// sidecar.
const RedirectHeader = envoy.RedirectHeader

// IsRedirected reports whether a cluster is for redirected calls.
func IsRedirected(cluster string) bool {
	return clustername.Parse(cluster).Kind == clustername.Redirected
}

// scopeOriginal contains the clusters to which sidecars fall back while the agent is down.
const scopeOriginal xds.Scope = "capture/original"

// setRedirectSeries removes the route tables of the previous series of redirect addresses, if the series has changed.
// It publishes the clusters that the listeners of any series need.
func (c *Compiler) setRedirectSeries(series uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.redirectSeries == series {
		return
	}
	for namespace := range c.modes {
		c.removeRedirectTables(namespace)
	}
	c.redirectSeries = series
	c.routes.ResetNumbers()
	for _, cluster := range envoy.OriginalClusters() {
		c.publish(xds.Cluster, cluster.GetName(), scopeOriginal, cluster)
	}
}

// removeRedirectTables removes a namespace's route tables for redirected calls. c.mu must be held.
func (c *Compiler) removeRedirectTables(namespace string) {
	c.remove(xds.Route, envoy.RedirectTableName(c.redirectSeries), redirectTableScope(namespace))
	c.remove(xds.Route, envoy.RedirectTableName(c.redirectSeries), headlessTableScope(namespace))
}

// RedirectTable returns the name of the route table for redirected calls.
func (c *Compiler) RedirectTable() string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return envoy.RedirectTableName(c.redirectSeries)
}

// RefreshRedirectedClusters recompiles the clusters and routes for redirected calls after the redirect address mapping
// has changed, and returns the resulting update.
func (c *Compiler) RefreshRedirectedClusters(dir Services) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recompile(c.resolver(dir), invalidation{redirected: true})
	for namespace := range c.modes {
		c.routes.Invalidate(namespace)
	}
	return c.takeUpdate()
}

// RefreshNumbers is like [Compiler.RefreshRedirectedClusters], but recompiles only what depends on the given changes.
func (c *Compiler) RefreshNumbers(dir Services, changed []redirection.Numbered) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range changed {
		maps.Copy(c.dependents.stale, c.dependents.bySubject[endpoints.Subject{Addr: n.Number}])
	}
	c.dependents.compileStale(c.resolver(dir))
	c.routes.RefreshNumbers(changed)
	return c.takeUpdate()
}
