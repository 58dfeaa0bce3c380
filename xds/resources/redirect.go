package resources

import (
	"maps"
	"net/netip"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/numbering"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/model"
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
	for _, cluster := range envoy.OriginalClusters() {
		c.publish(xds.Cluster, cluster.GetName(), scopeOriginal, cluster)
	}
}

// removeRedirectTables removes a namespace's route tables for redirected calls. c.mu must be held.
func (c *Compiler) removeRedirectTables(namespace string) {
	c.remove(xds.Route, envoy.RedirectTableName(c.redirectSeries), redirectTableScope(namespace))
	c.remove(xds.Route, envoy.RedirectTableName(c.redirectSeries), headlessTableScope(namespace))
	delete(c.tableAddrs, namespace)
	delete(c.tableMembers, namespace)
}

// RedirectTable returns the name of the route table for redirected calls.
func (c *Compiler) RedirectTable() string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return envoy.RedirectTableName(c.redirectSeries)
}

// redirectTableScope returns the scope of a namespace's route table for redirected calls.
func redirectTableScope(namespace string) xds.Scope { return xds.TableScope(namespace, "redirected") }

// compileRedirectTable publishes a namespace's route tables for redirected calls. Routes are selected by the dialed
// address, not by the authority. c.mu must be held.
func (c *Compiler) compileRedirectTable(namespace string, routed []destination) {
	if c.redirectSeries == 0 {
		return
	}
	routed = slices.DeleteFunc(slices.Clone(routed), func(h destination) bool { return h.Rules == model.Unloaded })
	consumed := c.consumedAddrs(namespace)
	addrs := map[netip.AddrPort]bool{}
	for _, h := range append(slices.Clip(routed), destination{addrs: c.unsharedAddrs()}, destination{addrs: consumed}) {
		for _, addr := range h.addrs {
			addrs[numbering.Key(addr)] = true
		}
	}
	c.tableAddrs[namespace] = addrs
	var withRules []netip.AddrPort
	if !c.preloadsAll() {
		withRules = slices.Concat(c.routedAddrs.all(), consumed)
	}
	listing := func(headless []nodecache.Name) func([]destination) *routev3.RouteConfiguration {
		return func(hosts []destination) *routev3.RouteConfiguration {
			table := c.newTable(namespace, nil)
			table.Kept = slices.Sorted(maps.Keys(c.kept[namespace]))
			table.Destinations = append(c.numberDestinations(hosts, withRules), c.memberDestinations(namespace, headless, hosts)...)
			return envoy.RedirectTable(c.redirectSeries, table)
		}
	}
	forAll, forCallers := c.listedHeadless(namespace)
	c.tableMembers[namespace] = c.listedMembers(forCallers)
	c.publishTable(redirectTableScope(namespace), routed, listing(forAll))
	if len(forCallers) > len(forAll) {
		c.publishTable(headlessTableScope(namespace), routed, listing(forCallers))
	} else {
		c.remove(xds.Route, envoy.RedirectTableName(c.redirectSeries), headlessTableScope(namespace))
	}
}

// setKept records whether a cluster for redirected calls is among [model.Table.Kept]. c.mu must be held.
func (c *Compiler) setKept(id requestID, isKept bool) {
	if c.kept[id.namespace][id.name] == isKept {
		return
	}
	if c.kept[id.namespace] == nil {
		put(&c.kept, id.namespace, map[string]bool{})
	}
	if isKept {
		c.kept[id.namespace][id.name] = true
	} else {
		delete(c.kept[id.namespace], id.name)
	}
	if len(c.kept[id.namespace]) == 0 {
		delete(c.kept, id.namespace)
	}
	c.markStale(id.namespace, staleSharedTable)
}

// consumedAddrs returns the addresses of other namespaces' Services to which a namespace has attached routes, sorted.
// c.mu must be held.
func (c *Compiler) consumedAddrs(namespace string) (addrs []netip.AddrPort) {
	for s := range c.parents[namespace] {
		if s.name.Namespace != namespace {
			addrs = append(addrs, s.routedAddrs(namespace)...)
		}
	}
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return addrs
}

// RefreshRedirectedClusters recompiles the clusters and routes for redirected calls after the redirect address mapping
// has changed, and returns the resulting update.
func (c *Compiler) RefreshRedirectedClusters(dir Services) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recompile(c.resolver(dir), invalidation{redirected: true})
	for namespace := range c.modes {
		c.markStale(namespace, staleTables|isUrgent)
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
	hasRules := !c.preloadsAll() && slices.ContainsFunc(changed, func(n redirection.Numbered) bool {
		_, ok := slices.BinarySearchFunc(c.routedAddrs.all(), n.Addr, netip.AddrPort.Compare)
		return ok
	})
	for namespace, addrs := range c.tableAddrs {
		if slices.ContainsFunc(changed, func(n redirection.Numbered) bool { return addrs[n.Addr] }) {
			c.markStale(namespace, staleTables|isUrgent)
		} else if hasRules {
			c.markStale(namespace, staleSharedTable|c.urgencyOf(namespace))
		}
	}
	return c.takeUpdate()
}

// numberDestinations returns the destinations that have redirect addresses. It adds one for the other addresses withRules,
// and one for the other [Compiler.unsharedAddrs]. c.mu must be held.
func (c *Compiler) numberDestinations(all []destination, withRules []netip.AddrPort) []model.Destination {
	taken := make(map[netip.Addr]bool, len(withRules)) // two Services can share an address while one is being deleted
	var numbered []model.Destination
	add := func(d model.Destination, addrs []netip.AddrPort) {
		for _, addr := range addrs {
			if number, ok := c.options.Number(addr); ok && !taken[number] {
				taken[number] = true
				d.Numbers = append(d.Numbers, number)
			}
		}
		if len(d.Numbers) > 0 {
			numbered = append(numbered, d)
		}
	}
	for _, d := range all {
		if d.Rules == model.Loaded {
			add(d.Destination, d.addrs)
		}
	}
	add(model.Destination{Name: "unloaded", Rules: model.Unloaded}, withRules)
	for _, d := range all {
		if d.Rules == model.NoRules {
			add(d.Destination, d.addrs)
		}
	}
	add(model.Destination{Name: "by-service"}, c.unsharedAddrs())
	return numbered
}
