package routes

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/model"
)

// tableContents describes the published route tables of a namespace. In its maps, false stands for what only the tables
// of clients that cannot request clusters have.
type tableContents struct {
	services map[nodecache.Name]bool // whose rules the tables hold
	backends map[clustername.Backend]bool
	cost     int // in a sidecar, in bytes
	limits   budget.Report
}

// Clients lists the kinds of sidecars in a namespace.
type Clients struct {
	OnDemand    bool // they request clusters
	AllClusters bool // they cannot, so their tables need all rules
}

// caller is a namespace with sidecars.
type caller struct {
	clients  Clients // zero until the next rebuild, if they are gone
	contents tableContents
	addrs    map[netip.AddrPort]bool // the destinations whose redirect addresses are in its tables
	members  map[netip.Addr]bool     // the redirect addresses of the members that its tables list
	recent   recentRules
}

// contents returns the contents of a namespace's tables, which are empty if it has none.
func (x *Index) contents(namespace string) tableContents {
	return cmp.Or(x.callers[namespace], &caller{}).contents
}

// SetClients replaces the kinds of sidecars in a namespace. The next [Index.Rebuild] builds its tables, even if they are the
// same.
func (x *Index) SetClients(namespace string, clients Clients) {
	if x.callers[namespace] == nil && clients != (Clients{}) {
		x.callers[namespace] = &caller{}
	}
	if c := x.callers[namespace]; c != nil {
		c.clients = clients
		x.Invalidate(namespace)
	}
}

// needsAllRules reports whether a namespace has sidecars that cannot request clusters.
func (x *Index) needsAllRules(namespace string) bool {
	c := x.callers[namespace]
	return c != nil && c.clients.AllClusters
}

// staleness says which of a namespace's tables must be rebuilt, and when.
type staleness uint8

const (
	staleSharedTable staleness = 1 << iota // only the table for redirected calls
	staleRecentTable                       // only the table of recent rules, which need not wait
	staleTables
	// With hasCalls, the tables wait only for [Options.PaceLoad], and with isUrgent not at all. Otherwise they wait for the
	// namespace's own account in the [TablePacer].
	hasCalls
	isUrgent
)

// markStale makes [Index.Rebuild] rebuild a namespace's tables, if it has any.
func (x *Index) markStale(namespace string, s staleness) {
	if x.callers[namespace] != nil {
		x.stale[namespace] |= s
	}
}

// Invalidate makes the next [Index.Rebuild] build all tables of a namespace.
func (x *Index) Invalidate(namespace string) { x.markStale(namespace, staleTables|isUrgent) }

// CatchUp makes the next [Index.Rebuild] put all pending changes and loaded rules into the main tables of a namespace.
func (x *Index) CatchUp(namespace string) {
	if x.stale[namespace] != 0 || len(x.unmerged(namespace)) > 0 {
		x.Invalidate(namespace)
	}
}

// urgencyOf returns isUrgent if a change in the cluster may rebuild a namespace's tables immediately. Tables with all rules
// of a large cluster are that large by the choice of their own clients.
func (x *Index) urgencyOf(namespace string) staleness {
	if x.needsAllRules(namespace) && !x.preloadsAll() {
		return 0
	}
	return isUrgent
}

// Tables is the result of one rebuild. A table that is nil has not changed, or no sidecar needs it.
type Tables struct {
	Namespace string
	// The main tables are for calls to the sidecar's own port, and for redirected calls.
	Egress, Redirect *model.Table
	// WithMembers replaces Redirect in the sidecars that have called a headless Service. It changes with Redirect, and is nil
	// if it would be the same.
	WithMembers *model.Table
	// Recent has the rules that were loaded last.
	Recent *model.Table
	// Added and Removed are the changes in the backends of all tables.
	Added, Removed []TableBackend
}

// Rebuild builds the stale tables that need not wait, and passes them to publish.
func (x *Index) Rebuild(publish func(*Tables)) {
	for _, namespace := range slices.Sorted(maps.Keys(x.stale)) {
		if x.stale[namespace]&staleRecentTable != 0 {
			x.rebuildRecent(namespace, publish)
		}
		rebuild := func() { publish(x.rebuildMain(namespace)) }
		switch stale := x.stale[namespace]; {
		case stale == 0:
			delete(x.stale, namespace)
		case stale&(hasCalls|isUrgent) == hasCalls && x.options.PaceLoad != nil:
			x.options.PaceLoad(namespace, rebuild)
		case stale&(hasCalls|isUrgent) != 0 || x.spendOwnRebuild(namespace):
			rebuild()
		}
	}
}

// rebuildMain builds the stale main tables of a namespace.
func (x *Index) rebuildMain(namespace string) *Tables {
	t, stale := &Tables{Namespace: namespace}, x.stale[namespace]
	delete(x.stale, namespace)
	if x.callers[namespace].clients == (Clients{}) {
		x.setContents(t, tableContents{})
		delete(x.callers, namespace)
		return t
	}
	hosts, contents := x.buildVirtualHosts(x.tableParents(namespace), x.reportingQuota(namespace))
	x.buildRedirectTables(t, hosts)
	if stale&staleTables != 0 || len(x.unmerged(namespace)) > 0 {
		t.Egress = x.newTable(namespace, hosts)
		t.Recent = x.buildRecentTable(namespace, hosts)
		x.setContents(t, contents)
	}
	return t
}
