// Package resources compiles the owner directory into xDS resources. It reads directory views and returns [xds.Update]
// values. It starts no goroutines, opens no connections and does not read the clock.
//
//	../endpoints        endpoint selection, and the plan of a cluster
//	../envoy            builders for Envoy and gRPC clusters, listeners and routes
//	../routes           what belongs in each namespace's route tables
//
// This package tracks what is published, determines what a directory change affects, and recompiles only that:
//
//	cluster                  used for                                        file
//	NAMESPACE/pkg.Service    calls addressed only by gRPC service name       service.go
//	at/SERVICE.NS:PORT/...   calls to a Service, with preloaded clusters     authority.go
//	at/AUTHORITY/...         calls to an authority, with on-demand clusters  requested.go
//	tunnel/N, tcp/N          redirected connections that are not parsed      tcp.go
//	backend/NS/SERVICE/PORT  route backends and proxyless gRPC clients       backend.go, proxyless.go
//
// Each of these files resolves a name to an endpoints.Cluster. cluster.go plans and renders it for each kind of client,
// and invalidation.go selects the clusters to compile again.
//
// Adding or removing a pod changes only ClusterLoadAssignments. This matters because Envoy reconnects when a Cluster
// changes and drains connections when a Listener changes. The default route computes the cluster name from the call, so
// a new service does not change the routes either.
//
// Each listener has one definition. A running sidecar keeps the listener that it has; see [xds.Resource.KeptWhile].
package resources

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/routes"
)

const (
	// DefaultEgressPort is the sidecar port that applications send calls to.
	DefaultEgressPort = 15001
	// DefaultRedirectPort is the sidecar port that the application's connections are redirected to.
	DefaultRedirectPort = 15002
	// DefaultClusterDomain is the default cluster DNS domain.
	DefaultClusterDomain = envoy.DefaultClusterDomain
	// RouteName is the name of the route table that the egress listeners use.
	RouteName = envoy.Egress
	// UnknownCluster is the name of the static bootstrap cluster for calls that have no other cluster.
	UnknownCluster = envoy.UnknownCluster
	// RuntimeAccessLog is the runtime key that enables the access log. Its value is the percentage of calls to log, 0
	// by default.
	RuntimeAccessLog = envoy.RuntimeAccessLog
)

// maxNamespaces limits the number of namespaces for which clients can cause route tables to be created.
const maxNamespaces = 10000

// Options configures a [Compiler]. The zero value is valid.
type Options struct {
	// EgressPort is the TCP port of the egress listener. Zero means [DefaultEgressPort].
	EgressPort uint16
	// CapturePort is the TCP port of the redirect listener. Zero means [DefaultRedirectPort].
	CapturePort uint16
	// Destination, if set, maps a redirect address to the connection's original destination. A redirect address (or
	// number) is the loopback address that stands for one destination. Destination must not block or call the compiler.
	// See [Compiler.RefreshRedirectedClusters].
	Destination func(netip.Addr) (netip.AddrPort, bool)
	// Number is the inverse of Destination.
	Number func(netip.AddrPort) (netip.Addr, bool)
	// IsProxied, if set, reports whether any new connection to a destination is proxied. If none is, the connections that
	// are still open get session affinity, so that each client stays with one pod as it would on a new connection.
	// IsProxied must not block or call the compiler.
	IsProxied func(netip.AddrPort) bool
	// Tracing is the OpenTelemetry collector that sidecars send spans to over gRPC, as otlp:HOST:PORT. Empty disables
	// tracing.
	Tracing string
	// TracingSampleRate is the share of calls without a trace for which sidecars start one, as a fraction (0.01) or a
	// percentage (1%). Empty means all.
	TracingSampleRate string
	// Locality is the topology-aware routing policy for pods that do not set one: even (the default), zone or node.
	Locality string
	// MaxPreloadedBackends is [routes.Options.MaxPreloadedBackends]. Unless it is zero, clients need
	// [Client.OnDemandBackends].
	MaxPreloadedBackends int
	// MaxRequestedBytes limits the memory for what one namespace's clients request by name; see
	// [Compiler.RequestedBytes]. Zero means no limit.
	MaxRequestedBytes int
	// BudgetFactor multiplies each namespace's budgets. Zero means 1.
	BudgetFactor int
	// TablePacer, if set, postpones frequent changes to the route tables.
	TablePacer routes.TablePacer
	// PaceLoad, if set, runs a rebuild of a namespace's tables that first calls wait for. It may skip the rebuild, so that
	// more calls share it, and must then call [Compiler.ResumeLoads] soon. It is called with the compiler's lock held.
	PaceLoad func(namespace string, rebuild func())
	// ExportAll exports every service to all namespaces, unless its pods have the export annotation.
	ExportAll bool
	// Here is the name of the local node, on which the clients run, or empty if unknown. Topology-aware routing and
	// internalTrafficPolicy refer to it.
	Here string
	// ClusterDomain is the cluster's DNS domain. Empty means [DefaultClusterDomain].
	ClusterDomain string
	// Node is not the local node, which is Here. Set it only if services are discovered on a single node: the compiler
	// then does not wait for the discovery of pods on other nodes. Empty means that discovery covers all nodes.
	Node string
	// Report, if set, is called for each resource that is skipped because it cannot be built. It is called with the
	// compiler's lock held and must not call the compiler.
	Report func(id xds.ID, err error)
	// Witness, if set, records the compiler's decisions.
	Witness DecisionLog
}

// Directory gives the compiler access to owners. [nodecache.Directory] implements it.
type Directory interface {
	// Owner returns an owner's current view, or nil.
	Owner(nodecache.OwnerKey) *nodecache.Owner
}

// Services gives the compiler access to Services. [nodecache.Directory] implements it.
type Services interface {
	Directory
	// Service returns a Service's current view, or nil.
	Service(nodecache.Name) *nodecache.ServiceView
	// ServiceAt returns the Service with the given ClusterIP, if any.
	ServiceAt(netip.Addr) (nodecache.Name, bool)
	// ServiceNames returns the names of all Services, in no particular order.
	ServiceNames() []nodecache.Name
	// PodView returns the pod with the given UID, if any.
	PodView(uid string) (nodecache.PodView, bool)
	// AnyPodView is like PodView, but also returns a pod that is not ready.
	AnyPodView(uid string) (nodecache.PodView, bool)
	// PodViewAt returns the pod with the given IP address, if any.
	PodViewAt(netip.Addr) (nodecache.PodView, bool)
	// RoutesOf returns the routes that have the Service as a parent, sorted by UID.
	RoutesOf(parent nodecache.Name) []*nodecache.Route
	// PolicyBehind returns the traffic policy of the workloads behind a Service, which may be nil, and whether it is
	// known.
	PolicyBehind(nodecache.Name) (*nodecache.Policy, bool)
}

// Compiler turns directory changes into resource updates. Its methods do not block and are safe for concurrent use.
// Updates must be published in the order in which they were produced, except for [Compiler.Initial].
type Compiler struct {
	options Options         // read-only, with defaults
	scale   budget.Scale    // read-only
	tracing *envoy.Tracing  // read-only
	initial []*xds.Resource // read-only

	// mu guards the fields below. No blocking operation runs while it is held.
	mu            sync.RWMutex
	owners        map[nodecache.OwnerKey]*nodecache.Owner
	refusedOwners map[nodecache.OwnerKey]*nodecache.Owner // those with Refused
	namespaces    map[string]*namespace
	exports       exports
	locality      endpoints.Locality
	usesLocality  bool // some endpoint has ever used topology-aware routing
	// located has the published clusters that use it now.
	located map[xds.ID]struct{}
	// The published resources, the settings of the clusters among them unless they are zero, and the changes
	// accumulated by the current method call.
	published map[xds.ID]*xds.Resource
	settings  map[xds.ID]endpoints.Settings
	update    xds.Update
	// modes has the cluster modes of each namespace's clients.
	modes  map[string]map[ClusterMode]struct{}
	routes *routes.Index
	// redirectSeries identifies the current series of redirect addresses, or is 0 without redirection.
	redirectSeries uint32
	// backends holds the backends that route tables reference, by Service. All namespaces share them.
	backends     map[nodecache.Name]map[clustername.Backend]*backend
	backendBytes fairshare.Usage // their endpoints, by the namespace of their routes
	dir          Services        // from which the routes were loaded, for the backends that a table comes to need
	// authorityClusters holds the clusters for clients that preload all clusters. Each scope belongs to a namespace or a
	// dependency set.
	authorityClusters map[xds.Scope]*authoritySet
	dependencies      map[xds.Scope]*dependencySet
	// Resources that clients requested by name, and what they depend on.
	requested      map[requestID]*requestedCluster
	keptPods       keptIndex
	reentering     map[string]map[*requestedCluster]struct{} // by namespace
	placeholders   map[requestID]map[string]int              // client count by unknown.sock path
	unready        unreadyClusters
	unserved       unservedNames
	proxyless      map[proxylessID]*proxylessName
	hasProxyless   map[string]bool // by namespace; see [Compiler.AddProxylessClient]
	dependents     dependents
	requestedUsage requestedUsage

	variants           map[xds.Scope][]variant       // by the scope of the originals
	uncertifiedSince   time.Time                     // see SetUncertifiedSince
	steering           map[string]*namespaceSteering // by the clients' namespace
	steeringGeneration uint64                        // the number of calls to SetSteering
	synced             bool                          // see MarkSynced
}

// New returns an empty compiler. It returns an error if an option is invalid.
func New(o Options) (*Compiler, error) {
	locality, ok := nodecache.ParseLocality(cmp.Or(o.Locality, "even"))
	if !ok {
		return nil, fmt.Errorf("invalid locality %q: must be even, auto, zone or node", o.Locality)
	}
	tracing, err := envoy.ParseTracing(o.Tracing, o.TracingSampleRate)
	if err != nil {
		return nil, err
	}
	o.EgressPort = cmp.Or(o.EgressPort, DefaultEgressPort)
	o.CapturePort = cmp.Or(o.CapturePort, DefaultRedirectPort)
	o.ClusterDomain = cmp.Or(o.ClusterDomain, DefaultClusterDomain)
	if o.Destination == nil {
		o.Destination = func(netip.Addr) (netip.AddrPort, bool) { return netip.AddrPort{}, false }
	}
	if o.Number == nil {
		o.Number = func(netip.AddrPort) (netip.Addr, bool) { return netip.Addr{}, false }
	}
	if o.Report == nil {
		o.Report = func(xds.ID, error) {}
	}
	c := &Compiler{
		options: o, tracing: tracing, scale: budget.ProcessScale(o.BudgetFactor),
		owners:            map[nodecache.OwnerKey]*nodecache.Owner{},
		namespaces:        map[string]*namespace{},
		exports:           exports{byService: map[string]map[nodecache.OwnerKey]*nodecache.Owner{}, mayServeMore: map[nodecache.OwnerKey]*nodecache.Owner{}},
		locality:          endpoints.Locality{Default: locality, Node: o.Here},
		usesLocality:      locality > nodecache.LocalityEven,
		located:           map[xds.ID]struct{}{},
		published:         map[xds.ID]*xds.Resource{},
		settings:          map[xds.ID]endpoints.Settings{},
		modes:             map[string]map[ClusterMode]struct{}{},
		backends:          map[nodecache.Name]map[clustername.Backend]*backend{},
		reentering:        map[string]map[*requestedCluster]struct{}{},
		backendBytes:      fairshare.Usage{},
		unserved:          newUnservedNames(),
		authorityClusters: map[xds.Scope]*authoritySet{},
		dependencies:      map[xds.Scope]*dependencySet{},
		requested:         map[requestID]*requestedCluster{},
		placeholders:      map[requestID]map[string]int{},
		unready:           unreadyClusters{byID: map[requestID]*unreadyCluster{}, waitFor: map[requestID]struct{}{}, isCurrent: true},
		variants:          map[xds.Scope][]variant{},
		proxyless:         map[proxylessID]*proxylessName{},
		hasProxyless:      map[string]bool{},
		steering:          map[string]*namespaceSteering{},
		dependents:        dependents{bySubject: map[endpoints.Subject]map[*dependent]struct{}{}, stale: map[*dependent]struct{}{}},
	}
	c.routes = routes.NewIndex(routes.Options{
		ClusterDomain:        o.ClusterDomain,
		Scale:                c.scale,
		MaxPreloadedBackends: o.MaxPreloadedBackends,
		HasTracing:           tracing != nil,
		Number:               o.Number,
		IsProxied:            o.IsProxied,
		TablePacer:           o.TablePacer,
		PaceLoad:             o.PaceLoad,
		Report: func(namespace, name string, err error) {
			o.Report(xds.ID{Type: xds.Route, Name: name, Scope: xds.NamespaceScope(namespace)}, err)
		},
	})
	if err := c.compileInitial(); err != nil {
		return nil, err
	}
	return c, nil
}

// compileInitial compiles the resources that depend only on the options.
func (c *Compiler) compileInitial() error {
	for _, set := range listenerSets {
		for _, l := range []struct {
			scope      xds.Scope
			name, host string
			onDemand   bool
		}{
			{xds.Shared, envoy.Egress, "127.0.0.1", false},
			{scopeIPv6, envoy.Egress6, "::1", false},
			{scopeOnDemand, envoy.Egress, "127.0.0.1", true},
			{scopeOnDemandIPv6, envoy.Egress6, "::1", true},
		} {
			o := set.options(l.onDemand, c.tracing)
			if err := c.addListener(set.scope(l.scope), envoy.EgressListener(l.name, l.host, c.options.EgressPort, o)); err != nil {
				return err
			}
		}
		if c.options.MaxPreloadedBackends == 0 { // no rules are loaded
			continue
		}
		if err := c.addListener(set.scope(scopeRecent), envoy.RecentListener(c.options.EgressPort, set.options(true, nil))); err != nil {
			return err
		}
	}
	if c.tracing == nil {
		return nil
	}
	r, err := xds.NewResource(xds.ID{Type: xds.Cluster, Name: envoy.TracingCluster}, c.tracing.Cluster())
	c.initial = append(c.initial, r)
	return err
}

// addListener adds a listener on the egress port to the initial resources.
func (c *Compiler) addListener(scope xds.Scope, l *listenerv3.Listener) error {
	r, err := xds.NewResource(xds.ID{Type: xds.Listener, Name: l.GetName(), Scope: scope}, c.sharePort(l))
	if err != nil {
		return err
	}
	c.initial = append(c.initial, r.KeptWhile(xds.KeepRule{Settings: c.listenerSettings(c.options.EgressPort, 0)}))
	return nil
}

// Initial returns the resources that depend only on the options. Publish them before serving the first client.
func (c *Compiler) Initial() xds.Update {
	return xds.Update{Set: slices.Clone(c.initial)}
}

// AddNamespace returns the resources that every client in the namespace needs: the route table for the mode and, on the
// first call, the services that other namespaces export to it. Republishing the table is a no-op.
//
// Publish the update before returning the client's scopes to the server, so that the client always finds the table.
// Tables are created only for namespaces with clients and stay until [Compiler.PruneNamespace]. AddNamespace returns
// an error if the name is invalid or the namespace limit is reached.
func (c *Compiler) AddNamespace(name string, mode ClusterMode) (xds.Update, error) {
	if !clustername.IsDNSLabel(name) {
		return xds.Update{}, fmt.Errorf("invalid namespace %.70q: must be a DNS label", name)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	table := c.published[xds.ID{Type: xds.Route, Name: RouteName, Scope: mode.scope(name)}]
	switch modes := c.modes[name]; {
	case table != nil:
		return xds.Update{Set: []*xds.Resource{table}}, nil
	case modes != nil:
		if _, has := modes[mode]; !has {
			modes[mode] = struct{}{}
			c.updateClients(name)
		}
	case len(c.modes) >= maxNamespaces:
		return xds.Update{}, fmt.Errorf("failed to create a route table: clients already use the maximum of %d namespaces", maxNamespaces)
	default:
		c.modes[name] = map[ClusterMode]struct{}{mode: {}}
		c.updateClients(name)
		c.compileImports(name)
	}
	// Proxyless clients have a mode that is not on demand.
	if !mode.OnDemand() && c.addVariant(name, proxylessClient, xds.NamespaceScope(name), xds.APIScope(name)) {
		c.recompile(nil, invalidation{namespace: name, all: true})
	}
	return c.takeUpdate(), nil
}

// Apply reloads the given owners and returns the resulting update. Its cost depends only on the services of those
// owners. keys may contain duplicates and deleted owners.
func (c *Compiler) Apply(dir Directory, keys []nodecache.OwnerKey) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	affected := affectedNames{services: map[serviceID]struct{}{}, namespaces: map[string]struct{}{}}
	for _, key := range keys {
		view := dir.Owner(key)
		if view != nil && view.Workload.Namespace == "" {
			view = nil // only known because a route references it
		}
		c.dependents.markPods(dir, key, view)
		c.replaceOwner(key, view, affected)
	}
	c.recompile(nil, invalidation{grpcServices: affected.services})
	for _, name := range slices.Sorted(maps.Keys(affected.namespaces)) {
		c.updateCompleteness(name)
	}
	return c.takeUpdate()
}

// ApplyServices reloads the given Services, with their endpoints and routes, and returns the resulting update. names
// may contain duplicates, deleted Services and Services without routes.
func (c *Compiler) ApplyServices(dir Services, names []nodecache.Name) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.resolver(dir)
	c.dir = dir
	names, changes := c.routes.Reload(r, dir, names)
	c.followRoutes(r, changes)
	c.recompile(r, invalidation{services: names})
	return c.takeUpdate()
}

// Relocate sets the topology of the clients' node and returns the resulting update. The location rarely changes.
func (c *Compiler) Relocate(dir Services, location nodecache.NodeLocation) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	changed := !c.locality.Location.Equal(location)
	if c.locality.Location = location; !changed || !c.usesLocality {
		return xds.Update{}
	}
	c.recompile(c.resolver(dir), invalidation{all: true})
	return c.takeUpdate()
}

// Locality reports whether the options or the pods of a published cluster request topology-aware routing, and whether
// the node's zone is known.
func (c *Compiler) Locality() (requested, zoneKnown bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.locality.Default > nodecache.LocalityEven || len(c.located) > 0, c.locality.Location.Zone != ""
}

func (c *Compiler) resolver(dir Services) *endpoints.Resolver {
	return endpoints.NewResolver(dir, c.options.ClusterDomain, c.options.Here)
}

// newResource encodes a resource. If the resource is invalid, it reports the error and returns nil. c.mu must be held.
func (c *Compiler) newResource(id xds.ID, m proto.Message) *xds.Resource {
	r, err := xds.NewResource(id, m)
	if err != nil {
		c.options.Report(id, err)
	}
	return r
}

// publish publishes a resource. If the resource is invalid, the previous version stays published. c.mu must be held.
func (c *Compiler) publish(t xds.Type, name string, scope xds.Scope, m proto.Message) {
	if r := c.newResource(xds.ID{Type: t, Name: name, Scope: scope}, m); r != nil {
		c.publishResource(r)
	}
}

// publishResource publishes a resource unless that version is already published. c.mu must be held.
func (c *Compiler) publishResource(r *xds.Resource) {
	if old := c.published[r.ID]; old == nil || old.Version != r.Version {
		c.published[r.ID] = r
		c.requestedUsage.replace(r.Scope, old, r)
		c.update.Set = append(c.update.Set, r)
	}
}

// remove removes a resource, if it is published. c.mu must be held.
func (c *Compiler) remove(t xds.Type, name string, scope xds.Scope) {
	if id := (xds.ID{Type: t, Name: name, Scope: scope}); c.published[id] != nil {
		c.requestedUsage.replace(scope, c.published[id], nil)
		delete(c.published, id)
		delete(c.settings, id)
		delete(c.located, id)
		c.update.Remove = append(c.update.Remove, id)
		for _, v := range c.variants[scope] {
			c.remove(t, name, v.scope)
		}
	}
}

// takeUpdate rebuilds the stale tables, and returns the changes since the last update, in sending order. c.mu must be held.
func (c *Compiler) takeUpdate() xds.Update {
	c.routes.Rebuild(c.publishTables)
	u := c.update
	c.update = xds.Update{}
	// Drop resources that were replaced or removed within the same update.
	u.Set = slices.DeleteFunc(u.Set, func(r *xds.Resource) bool { return c.published[r.ID] != r })
	slices.SortStableFunc(u.Set, func(a, b *xds.Resource) int { return cmp.Compare(a.Type, b.Type) })
	return u
}
