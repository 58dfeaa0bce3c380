package resources

import (
	"net/netip"
	"strings"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources/internal/envoy"
)

// RedirectedCluster returns the cluster name for calls to the gRPC service on a connection with the given redirect
// address.
func RedirectedCluster(number netip.Addr, service string) string {
	return envoy.RedirectedCluster(number, service)
}

// RedirectHeader is the request header in which a sidecar records a call's redirect address. It never leaves the
// sidecar.
const RedirectHeader = envoy.RedirectHeader

// IsRedirected reports whether a cluster is for redirected calls.
func IsRedirected(cluster string) bool { return strings.HasPrefix(cluster, envoy.RedirectedPrefix) }

// RedirectScopes returns the scopes that contain a redirect listener, one per listener variant. The completeness of the
// redirect address mapping is published only for these scopes.
func RedirectScopes() []xds.Scope {
	var scopes []xds.Scope
	for _, set := range listenerSets {
		scopes = append(scopes, set.scope(ScopeRedirect))
	}
	return scopes
}

// RedirectListenerIDs returns the IDs of the resources returned by [Compiler.RedirectListeners].
func RedirectListenerIDs() []xds.ID {
	var ids []xds.ID
	for _, scope := range RedirectScopes() {
		ids = append(ids, xds.ID{Type: xds.Listener, Name: envoy.Redirect, Scope: scope})
	}
	return ids
}

// RedirectListeners returns the redirect listener for each of [RedirectScopes]. Publish them once redirection is active
// and the redirect addresses are known; without a listener, connections go to their original destination. A new series
// yields a different listener, so Envoy sends GOAWAY on the old connections, whose redirect addresses are no longer
// valid.
//
// Version 3 listeners fetch their routes over RDS. Call [Compiler.RefreshRedirectedClusters] afterwards to obtain those
// routes.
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

// RedirectTable returns the name of the route table for redirected calls.
func (c *Compiler) RedirectTable() string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return envoy.RedirectTableName(c.redirectSeries)
}

// redirectTableScope returns the scope of a namespace's route table for redirected calls.
func redirectTableScope(namespace string) xds.Scope { return xds.TableScope(namespace, "redirected") }

// noCELRedirectTableScope replaces redirectTableScope for an Envoy that was built without the CEL formatter.
func noCELRedirectTableScope(namespace string) xds.Scope {
	return xds.TableScope(namespace, "redirected/no-cel")
}

// compileRedirectTable publishes a namespace's route table for redirected calls. Routes are selected by the dialed
// address, not by the authority. c.mu must be held.
func (c *Compiler) compileRedirectTable(namespace string, routed []routedHost) {
	if c.redirectSeries == 0 {
		return
	}
	var numbered []routedHost
	taken := map[netip.Addr]bool{} // two Services can share an address while one is being deleted
	for _, h := range routed {
		var numbers []string
		for _, addr := range h.addrs {
			if number, ok := c.options.Number(addr); ok && !taken[number] {
				taken[number] = true
				numbers = append(numbers, number.String())
			}
		}
		if len(numbers) > 0 {
			h.VirtualHost = envoy.VirtualHost(h.GetName(), numbers, h.GetRoutes())
			numbered = append(numbered, h)
		}
	}
	hosts, hedged := splitHosts(numbered)
	table := envoy.RedirectTable(c.redirectSeries, envoy.WithoutOnDemand(hosts))
	table = envoy.WithDeadlineOffset(envoy.AddHedgedHosts(table, hedged))
	c.publish(xds.Route, table.GetName(), noCELRedirectTableScope(namespace), table)
	c.publish(xds.Route, table.GetName(), redirectTableScope(namespace), envoy.WithDeadlineStatus(table))
}
