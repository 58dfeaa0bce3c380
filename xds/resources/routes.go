package resources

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

// routedService is a Service that affects route tables, as a route's parent or backend or by hedging. Its rules and
// backends are compiled only while a table holds them, and all namespaces share the result.
type routedService struct {
	name    nodecache.Name
	service *nodecache.KubeService // nil if the Service does not exist
	hedging endpoints.Hedging

	// As a parent:
	routes  []*nodecache.Route // sorted by UID
	rules   ruleSummary
	encoded map[routetable.Entry]encodedEntry // a cache for routes

	// As a backend:
	usedBy     map[nodecache.Name]backendUses // by the parent of the routes
	references map[clustername.Backend]int    // the number of namespaces whose tables have the backend
	backends   map[clustername.Backend]*backend
	// descriptors holds the descriptor hash for each HTTPRoute backend, or "" if there is nothing to transcode.
	descriptors map[clustername.Backend]string
}

// routeUpdate accumulates the routes and backends that a change affects. c.mu must be held while it is in use.
type routeUpdate struct {
	*endpoints.Resolver
	c   *Compiler
	dir Services
	// touched holds the Services whose backends may have changed, and changed those whose rules may have.
	touched map[nodecache.Name]struct{}
	changed map[nodecache.Name]struct{}
	// stale applies to the tables of all namespaces, whichever rules they hold.
	stale             staleness
	dropsDescriptors  bool
	changesOfServices int             // counts the changes that affect tables, other than to routes
	causes            map[string]bool // the namespaces whose changes affect tables
}

func (c *Compiler) routeUpdate(r *endpoints.Resolver, dir Services) *routeUpdate {
	c.dir = dir
	return &routeUpdate{
		Resolver: r, c: c, dir: dir,
		touched: map[nodecache.Name]struct{}{},
		changed: map[nodecache.Name]struct{}{},
		causes:  map[string]bool{},
	}
}

// reload reloads a Service's routes, descriptors, hedging and split ports. Adding or removing a pod like the others does
// not change the route tables.
func (r *routeUpdate) reload(name nodecache.Name) {
	routes := r.dir.RoutesOf(name)
	if !r.c.postpone(name.Namespace, name) {
		r.reloadService(name)
	} else if r.c.routed[name] != nil {
		r.touched[name] = struct{}{} // the endpoints of its backends never wait
	}
	changed := changedNamespaces(cmp.Or(r.c.routed[name], &routedService{}).routes, routes)
	changed = slices.DeleteFunc(changed, func(namespace string) bool { return r.c.postpone(namespace, name) })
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
func (r *routeUpdate) reloadService(name nodecache.Name) {
	before := r.changesOfServices
	r.reloadHedging(name)
	r.reloadSplit(name)
	if r.c.routed[name] != nil {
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

// touch reloads a Service and returns its routedService, creating it if necessary.
func (r *routeUpdate) touch(name nodecache.Name) *routedService {
	s := r.c.routed[name]
	if s == nil {
		s = &routedService{name: name}
		r.c.routed[name] = s
	}
	r.touched[name] = struct{}{}
	var service *nodecache.KubeService
	if v := r.Service(name); v != nil {
		service = v.KubeService
	}
	if s.service != service {
		s.service = service
		r.invalidate(s)
	}
	return s
}

// invalidate records that all rules which involve a Service may have changed.
func (r *routeUpdate) invalidate(s *routedService) {
	r.changesOfServices++
	r.changed[s.name] = struct{}{}
	for parent := range s.usedBy {
		r.changed[parent] = struct{}{}
	}
}

// finish compiles the backends of the touched Services, and marks the tables that hold changed rules as stale.
func (r *routeUpdate) finish() {
	c := r.c
	for _, name := range slices.Collect(maps.Keys(r.changed)) { // summarize adds the backends that are new
		r.summarize(c.routed[name])
	}
	for name := range r.touched {
		r.reloadBackends(c.routed[name])
	}
	r.stopPreloading()
	r.markStaleTables()
	c.recompileBackends(&invalidation{services: slices.Collect(maps.Keys(r.touched))})
	for name := range r.touched {
		r.dropsDescriptors = c.dropIfUnused(name) || r.dropsDescriptors
	}
	if r.dropsDescriptors {
		c.dropUnusedDescriptors()
	}
}

// markStaleTables charges the causes for the largest tables that must be rebuilt immediately.
func (r *routeUpdate) markStaleTables() {
	if len(r.changed) == 0 && r.stale == 0 {
		return
	}
	c, largest := r.c, -1
	for namespace := range c.modes {
		stale := r.stale
		for name := range r.changed {
			if c.holdsOrListsRules(namespace, c.routed[name]) {
				stale |= staleTables
				break
			}
		}
		if stale == 0 {
			continue
		}
		c.markStale(namespace, stale|c.urgencyOf(namespace))
		if c.urgencyOf(namespace) == isUrgent {
			largest = max(largest, c.tables[namespace].cost)
		}
	}
	if largest >= 0 {
		c.chargeRebuild(r.causes, largest)
	}
}

// dropIfUnused forgets a Service that no longer affects route tables. It reports whether the Service had descriptors. c.mu
// must be held.
func (c *Compiler) dropIfUnused(name nodecache.Name) (hadDescriptors bool) {
	s := c.routed[name]
	if s == nil || len(s.routes)+len(s.usedBy)+len(s.references) > 0 || c.affectsHedging(s) {
		return false
	}
	delete(c.routed, name)
	return len(s.descriptors) > 0
}

// hasPort reports whether a Service port is a valid route backend. c.mu must be held for reading or writing.
func (c *Compiler) hasPort(name nodecache.Name, port uint16) bool {
	s := c.routed[name]
	return s != nil && Callable(s.service, port)
}

// Callable reports whether routes can send calls to the given port of s, which may be nil.
func Callable(s *nodecache.KubeService, port uint16) bool {
	_, ok := endpoints.PortOf(s, port)
	return ok
}

// RouteBypasses returns, by port number, why applications' connections to a Service skip its routes. The result is the
// same on all nodes that have the same objects and discovery results.
func RouteBypasses(dir Services, v *nodecache.ServiceView, routes []*nodecache.Route) map[uint16]routetable.Bypass {
	return endpoints.NewResolver(dir, "", "").RouteBypasses(v, routes)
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
