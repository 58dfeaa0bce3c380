package nodecache

import (
	"cmp"
	"slices"

	"github.com/fingerpost/fingerpost/internal/budget"
)

// routes indexes a directory's routes. It is protected by Directory.mu. The lists are sorted by UID.
type routes struct {
	byUID     map[string]*Route
	byParent  map[Name][]*Route // by Service
	byBackend map[Name][]*Route // by Service
	// refusedByParent replaces byParent for the routes with Refused.
	refusedByParent map[Name][]*Route

	// The fields above hold the result of the budget's verdicts on the claims.
	claims       map[string]*Route // by UID, as the source has passed them
	claimsOn     map[Name][]*Route // by parent; unsorted
	ledger       *budget.Ledger[string]
	parentLedger *budget.Ledger[attachment]
}

func newRoutes(book *budget.Book) routes {
	return routes{
		byUID: map[string]*Route{}, byParent: map[Name][]*Route{}, byBackend: map[Name][]*Route{},
		refusedByParent: map[Name][]*Route{}, claims: map[string]*Route{}, claimsOn: map[Name][]*Route{},
		ledger:       budget.NewLedger[string](book, budget.Routes, nil),
		parentLedger: budget.NewLedger[attachment](book, budget.ServiceRoutes, nil),
	}
}

// parentIndex returns the index that lists a route by its parents.
func (t *routes) parentIndex(r *Route) map[Name][]*Route {
	if r.Refused != "" {
		return t.refusedByParent
	}
	return t.byParent
}

// UpsertRoute adds a route or replaces the route with the same UID. The Services that it references need not exist yet.
// It returns [ErrOldRoute] if the directory has a newer generation. An unchanged route notifies no subscribers.
//
// A route that does not fit in its namespace's budgets is refused until there is room; see [Route.Refused].
func (d *Directory) UpsertRoute(r *Route) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	old := d.routes.claims[r.UID]
	switch {
	case old == nil:
	case old.Generation > r.Generation:
		return ErrOldRoute
	case old.Equal(r):
		return nil
	}
	d.setClaim(r.UID, r)
	return nil
}

// RemoveRoute removes the route with the given UID, if it exists.
func (d *Directory) RemoveRoute(uid string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.routes.claims[uid] != nil {
		d.setClaim(uid, nil)
	}
}

// replaceRoute replaces old with r; either may be nil. It notifies subscribers of the Services that either route
// references, and of the owners behind their backends. d.mu must be held.
func (d *Directory) replaceRoute(old, r *Route) {
	var parents, backends []Name
	if old != nil {
		parents, backends = old.parents(), old.backends()
		delete(d.routes.byUID, old.UID)
		for _, name := range parents {
			removeFromList(d.routes.parentIndex(old), name, old)
		}
		for _, name := range backends {
			removeFromList(d.routes.byBackend, name, old)
		}
	}
	if r != nil {
		d.routes.byUID[r.UID] = r
		for _, name := range r.parents() {
			insertRoute(d.routes.parentIndex(r), name, r)
			parents = append(parents, name)
		}
		for _, name := range r.backends() {
			insertRoute(d.routes.byBackend, name, r)
			backends = append(backends, name)
		}
	}
	changes := newEndpointChanges()
	for _, name := range backends {
		for key := range d.services.ownersOf[name] {
			changes.owners[key] = struct{}{}
		}
		rec := d.services.byName[name]
		if rec == nil || rec.service == nil {
			continue
		}
		for _, s := range rec.slices {
			d.setSlice(s, s.slice, rec.service, changes) // a GRPCRoute marks ports as gRPC
			for uid := range s.endpoints() {
				if p := d.pods[uid]; p != nil {
					changes.owners[p.Owner] = struct{}{}
				}
			}
		}
	}
	d.applyEndpointChanges(changes)
	for _, name := range slices.Concat(parents, backends) {
		d.serviceChanged(name)
	}
}

func insertRoute(lists map[Name][]*Route, name Name, r *Route) {
	i, _ := slices.BinarySearchFunc(lists[name], r, compareUID)
	lists[name] = slices.Insert(lists[name], i, r)
}

// grpcPorts returns the Service ports that GRPCRoutes mark as gRPC. Only routes in the Service's namespace or with a
// ReferenceGrant are considered, so that other namespaces cannot trigger reflection queries to its pods.
func (t *routes) grpcPorts(service Name) []uint16 {
	var ports []uint16
	for _, r := range t.byBackend[service] {
		if r.Kind != GRPCRoute {
			continue
		}
		for _, rule := range r.Rules {
			for _, b := range slices.Concat(rule.Backends, rule.Mirrors) {
				if b.Service == service && b.Granted && b.Refused == "" {
					ports = append(ports, b.Port)
				}
			}
		}
	}
	return ports
}

// entries returns the route matches that target the given Services.
func (t *routes) entries(to []*ServicePorts) []RouteEntry {
	var routes []*Route
	for _, p := range to {
		routes = append(routes, t.byBackend[p.Key()]...)
	}
	slices.SortFunc(routes, compareUID)
	var entries []RouteEntry
	for _, r := range slices.Compact(routes) {
		entries = append(entries, r.entries(to)...)
	}
	return entries
}

// Route returns the route with the given UID, or nil.
func (d *Directory) Route(uid string) *Route {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.routes.byUID[uid]
}

// Routes returns all routes, sorted by kind, namespace and name.
func (d *Directory) Routes() []*Route {
	d.mu.RLock()
	routes := make([]*Route, 0, len(d.routes.byUID))
	for _, r := range d.routes.byUID {
		routes = append(routes, r)
	}
	d.mu.RUnlock()
	slices.SortFunc(routes, func(a, b *Route) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), compareUID(a, b))
	})
	return routes
}

// RoutesOf returns the routes that have the Service as a parent, sorted by UID. The Service need not exist.
// Refused routes are omitted.
func (d *Directory) RoutesOf(parent Name) []*Route {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return slices.Clone(d.routes.byParent[parent])
}

// RoutesTo returns the routes that have the Service as a backend, sorted by UID. The Service need not exist, and
// rejected references are included.
func (d *Directory) RoutesTo(backend Name) []*Route {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return slices.Clone(d.routes.byBackend[backend])
}
