package routes

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// service is a Service that affects route tables, as a route's parent or backend or by hedging. Its rules are encoded only
// while a table holds them, and all namespaces share the result.
type service struct {
	name    nodecache.Name
	object  *nodecache.KubeService // nil if the Service does not exist
	hedging endpoints.Hedging

	// As a parent:
	routes  []*nodecache.Route // sorted by UID
	rules   ruleSummary
	encoded map[routetable.Entry]encodedEntry // a cache for routes

	// As a backend:
	usedBy     map[nodecache.Name]backendUses // by the parent of the routes
	references map[clustername.Backend]int    // the number of namespaces whose tables have the backend
	// descriptors holds the descriptor hash for each HTTPRoute backend, or "" if there is nothing to transcode.
	descriptors map[clustername.Backend]string
}

// Reload reloads the given Services with their routes, and those whose postponed reload is due. It returns all of their
// names. names may contain duplicates, deleted Services and Services without routes.
func (x *Index) Reload(resolver *endpoints.Resolver, dir Directory, names []nodecache.Name) ([]nodecache.Name, Changes) {
	r := x.newUpdate(resolver, dir)
	names = append(x.takeDue(), names...)
	for _, name := range names {
		r.reload(name)
	}
	return names, r.finish()
}

// Service returns a Service and the routes attached to it, as the tables have them. The Service is nil if it does not exist
// or affects no table.
func (x *Index) Service(name nodecache.Name) (*nodecache.KubeService, []*nodecache.Route) {
	s := cmp.Or(x.services[name], &service{})
	return s.object, s.routes
}

// update accumulates the routes and backends that a change affects.
type update struct {
	*endpoints.Resolver
	x   *Index
	dir Directory
	// touched holds the Services whose backends may have changed, and changed those whose rules may have.
	touched map[nodecache.Name]struct{}
	changed map[nodecache.Name]struct{}
	// stale applies to the tables of all namespaces, whichever rules they hold.
	stale             staleness
	dropsDescriptors  bool
	changesOfServices int             // counts the changes that affect tables, other than to routes
	causes            map[string]bool // the namespaces whose changes affect tables
}

func (x *Index) newUpdate(r *endpoints.Resolver, dir Directory) *update {
	return &update{
		Resolver: r, x: x, dir: dir,
		touched: map[nodecache.Name]struct{}{},
		changed: map[nodecache.Name]struct{}{},
		causes:  map[string]bool{},
	}
}

// reload reloads a Service's routes, descriptors, hedging and split ports. Adding or removing a pod like the others does
// not change the route tables.
func (r *update) reload(name nodecache.Name) {
	routes := r.dir.RoutesOf(name)
	if !r.x.postpone(name.Namespace, name) {
		r.reloadService(name)
	} else if r.x.services[name] != nil {
		r.touched[name] = struct{}{} // the endpoints of its backends never wait
	}
	changed := changedNamespaces(cmp.Or(r.x.services[name], &service{}).routes, routes)
	changed = slices.DeleteFunc(changed, func(namespace string) bool { return r.x.postpone(namespace, name) })
	if len(changed) == 0 {
		return
	}
	s := r.touch(name)
	s.routes, s.encoded = routes, nil
	r.changed[name] = struct{}{}
	for _, namespace := range changed {
		r.causes[namespace] = true
	}
}

// reloadService is reload without the routes.
func (r *update) reloadService(name nodecache.Name) {
	before := r.changesOfServices
	r.reloadHedging(name)
	r.reloadSplit(name)
	if r.x.services[name] != nil {
		s := r.touch(name)
		for b, old := range s.descriptors {
			s.descriptors[b] = r.descriptorsOf(b)
			if s.descriptors[b] != old {
				r.dropsDescriptors = true
				r.invalidate(s)
			}
		}
	}
	if r.changesOfServices > before {
		r.causes[name.Namespace] = true
	}
}

// touch reloads a Service and returns its service, creating it if necessary.
func (r *update) touch(name nodecache.Name) *service {
	s := r.x.services[name]
	if s == nil {
		s = &service{name: name}
		r.x.services[name] = s
	}
	r.touched[name] = struct{}{}
	var object *nodecache.KubeService
	if v := r.Service(name); v != nil {
		object = v.KubeService
	}
	if s.object != object {
		s.object = object
		r.invalidate(s)
	}
	return s
}

// invalidate records that all rules which involve a Service may have changed.
func (r *update) invalidate(s *service) {
	r.changesOfServices++
	r.changed[s.name] = struct{}{}
	for parent := range s.usedBy {
		r.changed[parent] = struct{}{}
	}
}

// finish marks the tables that hold changed rules as stale.
func (r *update) finish() Changes {
	x := r.x
	for _, name := range slices.Collect(maps.Keys(r.changed)) { // summarize adds the backends that are new
		r.summarize(x.services[name])
	}
	for name := range r.touched {
		r.forgetUnusedDescriptors(x.services[name])
	}
	changes := Changes{Backends: slices.Collect(maps.Keys(r.touched)), Callers: r.stopPreloading()}
	r.markStaleTables()
	for name := range r.touched {
		r.dropsDescriptors = x.dropIfUnused(name) || r.dropsDescriptors
	}
	if r.dropsDescriptors {
		x.dropUnusedDescriptors()
	}
	return changes
}

// markStaleTables charges the causes for the largest tables that must be rebuilt immediately.
func (r *update) markStaleTables() {
	if len(r.changed) == 0 && r.stale == 0 {
		return
	}
	x, largest := r.x, -1
	for namespace := range x.callers {
		stale := r.stale
		for name := range r.changed {
			if x.holdsOrListsRules(namespace, x.services[name]) {
				stale |= staleTables
				break
			}
		}
		if stale == 0 {
			continue
		}
		x.markStale(namespace, stale|x.urgencyOf(namespace))
		if x.urgencyOf(namespace) == isUrgent {
			largest = max(largest, x.contents(namespace).cost)
		}
	}
	if largest >= 0 {
		x.chargeRebuild(r.causes, largest)
	}
}

// dropIfUnused forgets a Service that no longer affects route tables. It reports whether the Service had descriptors.
func (x *Index) dropIfUnused(name nodecache.Name) (hadDescriptors bool) {
	s := x.services[name]
	if s == nil || len(s.routes)+len(s.usedBy)+len(s.references) > 0 || x.affectsHedging(s) {
		return false
	}
	delete(x.services, name)
	return len(s.descriptors) > 0
}

// hasPort reports whether a Service port is a valid route backend.
func (x *Index) hasPort(name nodecache.Name, port uint16) bool {
	s := x.services[name]
	return s != nil && endpoints.Callable(s.object, port)
}

// UnsupportedRules returns the errors of the rules that Envoy would reject, by rule index. The calls of such a rule
// fail. Rules that were already refused when the route was parsed are not included.
func UnsupportedRules(r *nodecache.Route) map[int]error {
	errs := map[int]error{}
	for i := range r.Rules {
		if r.Rules[i].Refused != "" {
			continue
		}
		for m := range r.Rules[i].Matches {
			e := routetable.Entry{Route: r, Rule: i, Match: m}
			if e.RouteMatch().Impossible {
				continue
			}
			if _, err := envoy.EntryRoutes(e, envoy.TargetsOf(e, func(nodecache.Name, uint16) bool { return true })); err != nil {
				errs[i] = fmt.Errorf("match %d: %w", m, err)
				break
			}
		}
	}
	return errs
}
