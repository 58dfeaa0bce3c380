// Package routes tracks what belongs in the route tables of each calling namespace: Gateway API rules, hedged methods, the
// members of headless Services, and the destinations whose pods serve different gRPC services.
//
//	directory ──Reload──▶ Index ──Rebuild──▶ model.Table ──▶ xds/envoy
//	first calls ──Load──▶
//
// A change only marks tables as stale. [Index.Rebuild] then describes them as values of package model. The compiler in
// xds/resources renders and publishes these, with the clusters that they refer to.
package routes

import (
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Options configures an [Index]. Its functions must not block or call the index.
type Options struct {
	ClusterDomain string
	Scale         budget.Scale
	// MaxPreloadedBackends is the number of route backends, with their usual rules and endpoints, up to which sidecars
	// preload the routes of their own namespace. They load all other rules on their first call. Zero preloads the routes of
	// all namespaces, and a negative value none.
	MaxPreloadedBackends int
	// HasTracing is set if sidecars create spans.
	HasTracing bool
	// Number returns the redirect address of a destination.
	Number func(netip.AddrPort) (netip.Addr, bool)
	// IsProxied, if set, reports whether any new connection to a destination is proxied.
	IsProxied func(netip.AddrPort) bool
	// TablePacer, if set, postpones frequent changes to the route tables.
	TablePacer TablePacer
	// PaceLoad, if set, runs a rebuild of a namespace's main tables that first calls wait for. It may skip the rebuild, so
	// that more calls share it. [Index.Rebuild] must then be called again soon.
	PaceLoad func(namespace string, rebuild func())
	// Report is called for each rule or virtual host that a namespace's tables omit because it is invalid.
	Report func(namespace, name string, err error)
}

// Directory gives the index access to Services and routes. [nodecache.Directory] implements it.
type Directory interface {
	// ServiceNames returns the names of all Services, in no particular order.
	ServiceNames() []nodecache.Name
	// RoutesOf returns the routes that have the Service as a parent, sorted by UID.
	RoutesOf(parent nodecache.Name) []*nodecache.Route
}

// Index has the Services that affect route tables, and the state of each namespace's tables. It is not safe for concurrent
// use. Create it with [NewIndex].
type Index struct {
	options Options

	// parents indexes the services by the namespaces of their routes, and hedged by their own.
	services        map[nodecache.Name]*service
	parents, hedged map[string]map[*service]struct{}
	routedAddrs     routedAddrs
	preloading      preloading
	// postponed holds the Services whose reload waits for a namespace; see [TablePacer].
	postponed map[string]map[nodecache.Name]struct{}
	// descriptors holds backend descriptors by hash. unlinked lists the ports whose descriptors are not linked yet.
	descriptors map[string]*descriptorSet
	unlinked    []*nodecache.PortInfo
	// split holds the addresses of the Service ports whose pods serve different gRPC services.
	split     map[nodecache.Name][]netip.AddrPort
	unsplit   map[nodecache.Name]struct{} // those for which split has no room
	keptSplit map[string]netip.AddrPort   // see [Index.KeepSplit]
	headless  headlessIndex
	// hasNumbers is set once sidecars need tables for redirected calls.
	hasNumbers bool

	// These maps are keyed by the calling namespace. Only callers requires that it has sidecars.
	callers      map[string]*caller
	stale        map[string]staleness
	loaded       map[string]map[nodecache.Name]*loadedRules
	kept         map[string]map[string]bool          // see [Index.SetKept]
	hedgedByName map[string]map[string]HedgedService // see [Index.SetHedgedServices]
}

// NewIndex returns an empty index.
func NewIndex(o Options) *Index {
	return &Index{
		options:      o,
		services:     map[nodecache.Name]*service{},
		parents:      map[string]map[*service]struct{}{},
		hedged:       map[string]map[*service]struct{}{},
		preloading:   preloading{},
		postponed:    map[string]map[nodecache.Name]struct{}{},
		descriptors:  map[string]*descriptorSet{},
		split:        map[nodecache.Name][]netip.AddrPort{},
		callers:      map[string]*caller{},
		stale:        map[string]staleness{},
		loaded:       map[string]map[nodecache.Name]*loadedRules{},
		kept:         map[string]map[string]bool{},
		hedgedByName: map[string]map[string]HedgedService{},
	}
}

// Changes lists what the clusters must follow after a change of the index.
type Changes struct {
	// Backends has the Services whose backends may have changed.
	Backends []nodecache.Name
	// Callers has the namespaces for which [Index.FindEntry] may have other results, whichever Service they call.
	Callers []string
}

// Expire applies the changes that wait for time to pass. Call it about once a second.
func (x *Index) Expire(now time.Time) Changes {
	changes := Changes{Callers: x.expirePreloading(now)}
	x.expireRules(now)
	x.expireRecent(now)
	return changes
}

// hasElapsed reports whether a period has passed. It starts the period if since is zero.
func hasElapsed(since *time.Time, now time.Time, period time.Duration) bool {
	if since.IsZero() {
		*since = now
	}
	return now.Sub(*since) >= period
}

// Limits returns the state of the limits that the index enforces.
func (x *Index) Limits() (r budget.Report) {
	for _, c := range x.callers {
		r.Add(c.contents.limits)
	}
	split, size := fairshare.Usage{}, x.options.Scale.Of(budget.SplitPorts)
	for name, addrs := range x.split {
		split.Add(name.Namespace, len(addrs))
	}
	r.AddUsage(budget.SplitPorts, size, split)
	for name := range x.unsplit {
		r.Refusals = append(r.Refusals,
			budget.Refusal{Limit: budget.SplitPorts, Size: size, Namespace: name.Namespace, Kind: "Service", Name: name.Name})
	}
	return r
}
