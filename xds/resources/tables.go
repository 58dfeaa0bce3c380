package resources

import (
	"maps"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// tableContents describes the published route tables of a namespace. In its maps, false stands for what only the tables
// of clients that cannot request clusters have.
type tableContents struct {
	services map[nodecache.Name]bool // whose rules the tables hold
	backends map[clustername.Backend]bool
	cost     int // in a sidecar, in bytes
	limits   budget.Report
}

// staleness says which of a namespace's tables must be rebuilt, and when.
type staleness uint8

const (
	staleSharedTable staleness = 1 << iota // only the table for redirected calls
	staleTables
	// With hasCalls, the tables wait only for [Options.PaceLoad], and with isUrgent not at all. Otherwise they wait for the
	// namespace's own account in the [TablePacer].
	hasCalls
	isUrgent
	// hasNewRules is for calls that wait only for rules, which the table of recent rules can take.
	hasNewRules
)

// markStale makes [Compiler.takeUpdate] rebuild a namespace's tables, if it has any. c.mu must be held.
func (c *Compiler) markStale(namespace string, s staleness) {
	if c.modes[namespace] != nil {
		c.stale[namespace] |= s
	}
}

// urgencyOf returns isUrgent if a change in the cluster may rebuild a namespace's tables immediately. Tables with all rules
// of a large cluster are that large by the choice of their own clients. c.mu must be held.
func (c *Compiler) urgencyOf(namespace string) staleness {
	if c.needsAllRules(namespace) && !c.preloadsAll() {
		return 0
	}
	return isUrgent
}

// compileStaleTables rebuilds the stale tables that need not wait. c.mu must be held.
func (c *Compiler) compileStaleTables() {
	for _, namespace := range slices.Sorted(maps.Keys(c.stale)) {
		c.takeNewRules(namespace)
		switch stale := c.stale[namespace]; {
		case stale == 0:
			delete(c.stale, namespace)
		case stale&(hasCalls|isUrgent) == hasCalls && c.options.PaceLoad != nil:
			c.options.PaceLoad(namespace, func() { c.rebuildStale(namespace) })
		case stale&(hasCalls|isUrgent) != 0 || c.spendOwnRebuild(namespace):
			c.rebuildStale(namespace)
		}
	}
}

// takeNewRules handles [hasNewRules]. The main tables take the rules if they must be rebuilt anyway. c.mu must be held.
func (c *Compiler) takeNewRules(namespace string) {
	stale := c.stale[namespace]
	if stale&hasNewRules == 0 {
		return
	}
	stale &^= hasNewRules
	if stale&(hasCalls|isUrgent) != 0 || !c.loadRecent(namespace) {
		stale |= staleTables | hasCalls
	}
	c.stale[namespace] = stale
}

// rebuildStale rebuilds the stale tables of a namespace. c.mu must be held.
func (c *Compiler) rebuildStale(namespace string) {
	if c.stale[namespace]&staleTables != 0 || !c.hasTables(namespace) || len(c.unmerged(namespace)) > 0 {
		c.compileRouteTables(namespace)
		return
	}
	delete(c.stale, namespace)
	hosts, _ := c.virtualHosts(namespace)
	c.compileRedirectTable(namespace, hosts)
	c.releaseWaiting(namespace)
}

// ResumeLoads rebuilds the tables that [Options.PaceLoad] has skipped, as far as it allows now.
func (c *Compiler) ResumeLoads() xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.takeUpdate()
}

// hasTables reports whether a namespace has clients that use route tables. c.mu must be held for reading or writing.
func (c *Compiler) hasTables(namespace string) bool {
	for mode := range c.modes[namespace] {
		if mode != NoTables {
			return true
		}
	}
	return false
}

// hasOnDemandClients reports whether a namespace has sidecars that request clusters. c.mu must be held for reading or
// writing.
func (c *Compiler) hasOnDemandClients(namespace string) bool {
	for mode := range c.modes[namespace] {
		if mode.OnDemand() {
			return true
		}
	}
	return false
}

// needsAllRules reports whether a namespace has sidecars that cannot request clusters. c.mu must be held for reading or
// writing.
func (c *Compiler) needsAllRules(namespace string) bool {
	_, has := c.modes[namespace][AllClusters]
	return has
}

// compileRouteTables publishes the route tables of a namespace that has clients, and adds or removes the clusters that
// they reference. c.mu must be held.
func (c *Compiler) compileRouteTables(namespace string) {
	delete(c.stale, namespace)
	if !c.hasTables(namespace) {
		c.removeRedirectTables(namespace)
		c.compileRecentTable(namespace, nil)
		c.setContents(namespace, tableContents{})
		return
	}
	hosts, contents := c.virtualHosts(namespace)
	for mode := range c.modes[namespace] {
		c.compileRouteTable(namespace, mode, hosts)
	}
	c.compileRedirectTable(namespace, hosts)
	c.compileRecentTable(namespace, hosts)
	c.setContents(namespace, contents)
	c.releaseWaiting(namespace)
}

// compileRouteTable publishes the route table of a namespace for one cluster mode. c.mu must be held.
func (c *Compiler) compileRouteTable(namespace string, mode ClusterMode, routed []destination) {
	if mode == NoTables {
		return
	}
	c.publishTable(mode.scope(namespace), routed, func(all []destination) *routev3.RouteConfiguration {
		return envoy.EgressTable(c.newTable(namespace, all), mode.String())
	})
}
