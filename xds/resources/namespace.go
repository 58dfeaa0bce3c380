package resources

import (
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/routes"
)

// namespace is the compiler's state for one Kubernetes namespace.
type namespace struct {
	owners   int // number of owners with a view
	services map[string]*service
	// mayServeMore holds the owners that may serve undiscovered gRPC services.
	mayServeMore map[nodecache.OwnerKey]*nodecache.Owner
	completeness [3]int           // number of owners by completeness
	published    xds.Completeness // worst completeness, as last published
	changed      chan struct{}    // closed on the next change; nil while no call is waiting
}

// ensureNamespace returns a namespace, creating it if necessary. c.mu must be held.
func (c *Compiler) ensureNamespace(name string) *namespace {
	ns := c.namespaces[name]
	if ns == nil {
		ns = &namespace{services: map[string]*service{}, mayServeMore: map[nodecache.OwnerKey]*nodecache.Owner{}}
		c.namespaces[name] = ns
	}
	return ns
}

// completenessOf returns whether the owner's list of services is final. It is Complete if the owner has no pods or was
// discovered once, regardless of later attempts. A hung owner is Pending. An owner that no agent may query is Failed,
// so that clients do not wait for a result that never comes. node restricts discovery to that node's pods; empty means
// all nodes.
func completenessOf(o *nodecache.Owner, node string) xds.Completeness {
	switch {
	case len(o.Pods) == 0 || o.Info != nil || o.Knowledge.IsFinal():
		return xds.Complete
	case o.Knowledge == nodecache.Failed && !o.Hung:
		return xds.Failed
	case o.Knowledge == nodecache.Unknown && o.WhyNotCollectable(node) != "":
		return xds.Failed
	default:
		return xds.Pending
	}
}

// mayServe reports whether the owner may serve the gRPC service without being known to. [endpoints.UnknownService]
// stands for any undiscovered service.
func mayServe(o *nodecache.Owner, node, service string) bool {
	return completenessOf(o, node) != xds.Complete || o.WhyUnknown(service) != "" || service == endpoints.UnknownService && len(o.Starting) > 0
}

func (ns *namespace) addOwner(o *nodecache.Owner, node string) {
	ns.owners++
	if mayServe(o, node, endpoints.UnknownService) {
		ns.mayServeMore[o.Key] = o
	}
	ns.completeness[completenessOf(o, node)]++
}

func (ns *namespace) removeOwner(o *nodecache.Owner, node string) {
	ns.owners--
	delete(ns.mayServeMore, o.Key)
	ns.completeness[completenessOf(o, node)]--
}

// updateCompleteness publishes a changed namespace's completeness and hedging, wakes the calls that are waiting on it,
// and deletes the namespace if it is empty. c.mu must be held.
func (c *Compiler) updateCompleteness(name string) {
	ns := c.namespaces[name]
	if ns == nil {
		return
	}
	c.updateHedging(name, ns)
	counts := ns.completeness
	for _, o := range c.exportersThatMayServeMore(name) {
		counts[completenessOf(o, c.options.Node)]++
	}
	worst := xds.Complete
	for _, e := range [...]xds.Completeness{xds.Failed, xds.Pending} {
		if counts[e] > 0 {
			worst = e
		}
	}
	if c.setCompleteness(&ns.published, worst, xds.NamespaceScope(name)) {
		c.updateDependencyScopes()
		c.publishPlaceholders(name)
	}
	if ns.changed != nil {
		close(ns.changed)
		ns.changed = nil
	}
	if ns.owners == 0 && c.modes[name] == nil {
		delete(c.namespaces, name)
	}
}

// updateHedging recomputes the hedging of a changed namespace's gRPC services. c.mu must be held.
func (c *Compiler) updateHedging(name string, ns *namespace) {
	var all map[string]routes.HedgedService
	previous := c.routes.HedgedServices(name)
	for service, s := range ns.services {
		if !endpoints.Hedges(s.policy) {
			continue
		}
		provider, _, _ := endpoints.FindProvider(service, c.ownersOf(serviceID{name, service}))
		if h := endpoints.ProviderHedging(service, provider, previous[service].Hedging); !h.IsZero() {
			put(&all, service, routes.HedgedService{Hedging: h, Provider: s.provider})
		}
	}
	c.routes.SetHedgedServices(name, all)
}

// setCompleteness publishes the completeness of a scope, and reports whether it changed. c.mu must
// be held.
func (c *Compiler) setCompleteness(published *xds.Completeness, e xds.Completeness, scope xds.Scope) bool {
	if *published == e {
		return false
	}
	*published = e
	if c.update.Evidence == nil {
		c.update.Evidence = map[xds.Scope]xds.Completeness{}
	}
	c.update.Evidence[scope] = e
	return true
}

// Answer is the result of looking up a gRPC service in a namespace.
type Answer struct {
	// Served is set if the service has a cluster.
	Served bool
	// Refused is an owner that serves the service, but whose [nodecache.Owner.Refused] is set. It may be nil.
	Refused *nodecache.Owner
	// Suspects are the owners that may serve the service ([nodecache.Owner.WhyUnknown]), sorted by name and key.
	Suspects []*nodecache.Owner
	// Changed is closed the next time an owner in the namespace changes. It is nil if there are no suspects.
	Changed <-chan struct{}
}

// Lookup returns the current state of a gRPC service in a namespace.
func (c *Compiler) Lookup(name, service string) Answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	ns := c.namespaces[name]
	if ns == nil {
		return Answer{}
	}
	if ns.services[service] != nil {
		return Answer{Served: true}
	}
	a := Answer{}
	for _, o := range c.refusedOwners {
		isCallable := o.Workload.Namespace == name || c.exportsTo(o, name)
		if isCallable && len(o.Ports(service)) > 0 && (a.Refused == nil || compareOwners(o, a.Refused) < 0) {
			a.Refused = o
		}
	}
	if a.Refused != nil {
		return a
	}
	for _, o := range slices.AppendSeq(c.exportersThatMayServeMore(name), maps.Values(ns.mayServeMore)) {
		if mayServe(o, c.options.Node, service) {
			a.Suspects = append(a.Suspects, o)
		}
	}
	if len(a.Suspects) == 0 {
		return Answer{}
	}
	slices.SortFunc(a.Suspects, compareOwners)
	if ns.changed == nil {
		ns.changed = make(chan struct{})
	}
	a.Changed = ns.changed
	return a
}

// exports tracks the services that owners export to other namespaces. It is guarded by Compiler.mu.
type exports struct {
	// allowed holds the namespaces that may export. Nil allows all.
	allowed map[string]bool
	// byService holds the exporting owners by gRPC service.
	byService map[string]map[nodecache.OwnerKey]*nodecache.Owner
	// mayServeMore holds the exporting owners that may serve undiscovered gRPC services.
	mayServeMore map[nodecache.OwnerKey]*nodecache.Owner
}

// ExportFrom restricts exports to owners in the given namespaces. By default all owners may export. It must be called
// before any owner is added.
func (c *Compiler) ExportFrom(namespaces []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.exports.allowed = map[string]bool{}
	for _, ns := range namespaces {
		c.exports.allowed[ns] = true
	}
}

// exportsAny reports whether the owner exports to any namespace. c.mu must be held.
func (c *Compiler) exportsAny(o *nodecache.Owner) bool {
	return c.mayExport(o) && (c.options.ExportAll && o.Export == nil ||
		slices.ContainsFunc(o.Export, func(to string) bool { return to != nodecache.ExportNone }))
}

// exportsTo reports whether callers in another namespace can reach the owner's services by gRPC service name. c.mu must
// be held.
func (c *Compiler) exportsTo(o *nodecache.Owner, namespace string) bool {
	return c.mayExport(o) && o.Workload.Namespace != namespace && (c.options.ExportAll && o.Export == nil ||
		slices.Contains(o.Export, nodecache.ExportAll) || slices.Contains(o.Export, namespace))
}

func (c *Compiler) mayExport(o *nodecache.Owner) bool {
	return c.exports.allowed == nil || c.exports.allowed[o.Workload.Namespace]
}

// exporters returns the owners that export the service to id's namespace. It returns none if they are in several
// namespaces, because a choice could hand one tenant's calls to another. c.mu must be held for reading or writing.
func (c *Compiler) exporters(id serviceID) map[nodecache.OwnerKey]*nodecache.Owner {
	if len(c.exportingNamespaces(id)) > 1 {
		return nil
	}
	owners := map[nodecache.OwnerKey]*nodecache.Owner{}
	for key, o := range c.exports.byService[id.name] {
		if c.exportsTo(o, id.namespace) {
			owners[key] = o
		}
	}
	return owners
}

// ExportingNamespaces returns the sorted namespaces that export a service to a namespace. Calls fail if there are several.
func (c *Compiler) ExportingNamespaces(namespace, service string) []string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.exportingNamespaces(serviceID{namespace, service})
}

func (c *Compiler) exportingNamespaces(id serviceID) (namespaces []string) {
	for _, o := range c.exports.byService[id.name] {
		if c.exportsTo(o, id.namespace) {
			namespaces = append(namespaces, o.Workload.Namespace)
		}
	}
	slices.Sort(namespaces)
	return slices.Compact(namespaces)
}

// ownersOf returns the owners that a service name refers to: the namespace's own, or else those that export the service
// to it. Exports apply only to namespaces that have clients. c.mu must be held for reading or writing.
func (c *Compiler) ownersOf(id serviceID) map[nodecache.OwnerKey]*nodecache.Owner {
	if s := c.service(id); s != nil && len(s.owners) > 0 {
		return s.owners
	}
	if c.modes[id.namespace] == nil {
		return nil
	}
	return c.exporters(id)
}

// addExports registers an owner's exports. c.mu must be held.
func (c *Compiler) addExports(o *nodecache.Owner, services []string, affected affectedNames) {
	if !c.exportsAny(o) {
		return
	}
	for _, name := range services {
		if c.exports.byService[name] == nil {
			c.exports.byService[name] = map[nodecache.OwnerKey]*nodecache.Owner{}
		}
		c.exports.byService[name][o.Key] = o
	}
	if mayServe(o, c.options.Node, endpoints.UnknownService) {
		c.exports.mayServeMore[o.Key] = o
	}
	c.addImporters(o, services, affected)
}

// removeExports unregisters an owner's exports. c.mu must be held.
func (c *Compiler) removeExports(o *nodecache.Owner, services []string, affected affectedNames) {
	if !c.exportsAny(o) {
		return
	}
	for _, name := range services {
		delete(c.exports.byService[name], o.Key)
		if len(c.exports.byService[name]) == 0 {
			delete(c.exports.byService, name)
		}
	}
	delete(c.exports.mayServeMore, o.Key)
	c.addImporters(o, services, affected)
}

// addImporters marks the namespaces that the owner exports to as affected. c.mu must be held.
func (c *Compiler) addImporters(o *nodecache.Owner, services []string, affected affectedNames) {
	for ns := range c.modes {
		if c.exportsTo(o, ns) {
			affected.add(ns, services)
		}
	}
}

// compileImports compiles the services exported to a namespace when it gets its first client. c.mu must be held.
func (c *Compiler) compileImports(namespace string) {
	c.ensureNamespace(namespace)
	for _, name := range slices.Sorted(maps.Keys(c.exports.byService)) {
		if id := (serviceID{namespace, name}); c.service(id) == nil {
			c.compileService(id)
		}
	}
	c.updateCompleteness(namespace)
}

// exportersThatMayServeMore returns the owners in other namespaces that may export undiscovered services to this one.
// c.mu must be held.
func (c *Compiler) exportersThatMayServeMore(namespace string) []*nodecache.Owner {
	if c.modes[namespace] == nil {
		return nil
	}
	var owners []*nodecache.Owner
	for _, o := range c.exports.mayServeMore {
		if c.exportsTo(o, namespace) {
			owners = append(owners, o)
		}
	}
	return owners
}
