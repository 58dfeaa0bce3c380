package resources

import (
	"net/netip"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources/internal/envoy"
)

// RedirectedCluster is the name of the cluster for calls of the gRPC service on a connection that
// was redirected by the number.
func RedirectedCluster(number netip.Addr, service string) string {
	return envoy.RedirectedCluster(number, service)
}

// RedirectHeader is the request header in which a sidecar notes the address of a redirected call. It does not leave the
// sidecar.
const RedirectHeader = envoy.RedirectHeader

// IsRedirected reports whether a cluster is one for redirected calls.
func IsRedirected(cluster string) bool { return strings.HasPrefix(cluster, envoy.RedirectedPrefix) }

// RedirectScopes returns the scopes with a redirect listener, one for each set of listeners. The completeness of what the connections' numbers mean is published for them alone.
func RedirectScopes() []xds.Scope {
	var scopes []xds.Scope
	for _, set := range listenerSets {
		scopes = append(scopes, set.scope(ScopeRedirect))
	}
	return scopes
}

// RedirectListenerIDs returns the ids of what [Compiler.RedirectListeners] returns.
func RedirectListenerIDs() []xds.ID {
	var ids []xds.ID
	for _, scope := range RedirectScopes() {
		ids = append(ids, xds.ID{Type: xds.Listener, Name: envoy.Redirect, Scope: scope})
	}
	return ids
}

// RedirectListeners returns the listener for redirected connections, one for each of
// [RedirectScopes]. Publish them once connections are redirected and the meaning of their numbers
// is known: without a listener connections go where they were dialled. Numbers of another series
// give another listener: Envoy then tells the clients of the old one to connect again (GOAWAY),
// since their numbers have lost their meaning.
//
// Listeners of bootstrap version 3 ask for the routes of redirected calls, which
// [Compiler.RefreshRedirectedClusters] returns. It must be called afterwards.
func (c *Compiler) RedirectListeners(series uint32) ([]*xds.Resource, error) {
	c.mu.Lock()
	if c.redirectSeries != series {
		for namespace := range c.modes {
			c.remove(xds.Route, envoy.RedirectTableName(c.redirectSeries), redirectTableScope(namespace))
			c.remove(xds.Route, envoy.RedirectTableName(c.redirectSeries), noCELRedirectTableScope(namespace))
		}
		c.redirectSeries = series
	}
	c.mu.Unlock()
	var listeners []*xds.Resource
	for i, id := range RedirectListenerIDs() {
		set := listenerSets[i]
		o := envoy.ListenerOptions{Version: set.version, CallStats: set.callStats, FewStats: set.fewStats, OnDemand: true, Tracing: c.tracing}
		r, err := xds.NewResource(id, envoy.RedirectListener(c.options.CapturePort, series, o))
		if err != nil {
			return nil, err
		}
		listeners = append(listeners, r)
	}
	return listeners, nil
}

// RedirectTable returns the name of the routes for redirected calls.
func (c *Compiler) RedirectTable() string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return envoy.RedirectTableName(c.redirectSeries)
}

// redirectTableScope is the scope of the routes for the redirected calls of a namespace.
func redirectTableScope(namespace string) xds.Scope { return xds.TableScope(namespace, "redirected") }

// noCELRedirectTableScope replaces redirectTableScope for an Envoy that was built without the CEL formatter.
func noCELRedirectTableScope(namespace string) xds.Scope {
	return xds.TableScope(namespace, "redirected/no-cel")
}

// compileRedirectTable publishes the routes for the redirected calls of a namespace. The address
// that was dialled decides which routes apply, whatever the authority says. c.mu must be held.
func (c *Compiler) compileRedirectTable(namespace string, routed []routedHost) {
	if c.redirectSeries == 0 {
		return
	}
	var hosts []*routev3.VirtualHost
	taken := map[netip.Addr]bool{} // two Services have the same address while one is being removed
	for _, h := range routed {
		var numbers []string
		for _, addr := range h.addrs {
			if number, ok := c.options.Number(addr); ok && !taken[number] {
				taken[number] = true
				numbers = append(numbers, number.String())
			}
		}
		if len(numbers) > 0 {
			hosts = append(hosts, envoy.VirtualHost(h.GetName(), numbers, h.GetRoutes()))
		}
	}
	table := envoy.RedirectTable(c.redirectSeries, envoy.WithoutOnDemand(hosts))
	c.publish(xds.Route, table.GetName(), noCELRedirectTableScope(namespace), table)
	c.publish(xds.Route, table.GetName(), redirectTableScope(namespace), envoy.WithDeadlineStatus(table))
}
