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

// setRedirectSeries removes the route tables of the previous series of redirect addresses, if the series has changed.
func (c *Compiler) setRedirectSeries(series uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.redirectSeries == series {
		return
	}
	for namespace := range c.modes {
		c.remove(xds.Route, envoy.RedirectTableName(c.redirectSeries), redirectTableScope(namespace))
		c.remove(xds.Route, envoy.RedirectTableName(c.redirectSeries), noCELRedirectTableScope(namespace))
	}
	c.redirectSeries = series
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
	table = envoy.AddHedgedHosts(table, hedged)
	c.publish(xds.Route, table.GetName(), noCELRedirectTableScope(namespace), table)
	c.publish(xds.Route, table.GetName(), redirectTableScope(namespace), envoy.WithDeadlineStatus(table))
}
