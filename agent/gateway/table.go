package gateway

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// Table holds the cluster's routes and grants. It is the only writer of routes to the directory, and resolves each
// route against the current grants first. All methods are safe for concurrent use.
type Table struct {
	dir       *nodecache.Directory
	log       *slog.Logger
	onStatus  func(uid string) // see [Table.OnStatus]; may be nil
	onIgnored func(*Object)    // see [Table.OnIgnored]; may be nil

	// mu protects the fields below, and is held across each update of the table and the directory. The directory's lock
	// is acquired under it.
	mu         sync.Mutex
	routes     map[key]*Object // the last valid version of each route
	grants     map[nodecache.Name]*Object
	invalid    map[key]string // UIDs of the objects that failed to decode
	loggedUIDs map[string]struct{}
}

// Status describes a route object apart from its spec.
type Status struct {
	APIVersion string // the version in which the object was read, such as v1
	Said       string // see [Object.Said]
}

type key struct {
	kind string
	nodecache.Name
}

// NewTable returns an empty table that writes into the directory. log may be nil.
func NewTable(dir *nodecache.Directory, log *slog.Logger) *Table {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	return &Table{
		dir: dir, log: log, routes: map[key]*Object{}, grants: map[nodecache.Name]*Object{},
		invalid: map[key]string{}, loggedUIDs: map[string]struct{}{},
	}
}

// Upsert adds an object, or replaces the one with the same kind and name. An invalid route keeps its last valid state.
// An invalid grant permits nothing.
func (t *Table) Upsert(o *Object) {
	switch mustLog := t.upsert(o); {
	case !mustLog:
	case o.Err != nil:
		t.log.Warn("ignoring invalid Gateway API object", "kind", o.Kind, "name", o.String(), "error", o.Err)
	default:
		t.logProblems(o)
		if o.Route.Ignored != "" && t.onIgnored != nil {
			t.onIgnored(o)
		}
	}
}

// logProblems logs the parts of a mesh route that do not take effect. Routes from files have no status.
func (t *Table) logProblems(o *Object) {
	r := o.Route
	log := t.log.With("kind", r.Kind.String(), "name", r.Key().String())
	if r.Ignored != "" {
		log.Warn("ignoring annotations of a route", "error", r.Ignored)
	}
	if slices.ContainsFunc(r.Parents, isMisspelledService) {
		log.Warn(`ignoring a parentRef that is not a Service; specify group: "" and kind: Service`)
	}
	if !slices.ContainsFunc(r.Parents, nodecache.RouteParent.IsService) {
		return
	}
	for i, rule := range r.Rules {
		if rule.Refused != "" {
			log.Warn("route rule cannot be applied; its calls fail", "rule", i, "error", rule.Detail)
			continue
		}
		for _, part := range rule.Ignored {
			log.Warn("route rule is served without an unsupported part", "rule", i, "error", part)
		}
		for _, b := range rule.Backends {
			if b.Detail != "" {
				log.Warn("route backend cannot be used; its calls fail", "rule", i, "backend", b.Service.String(), "error", b.Detail)
			}
		}
	}
}

// isMisspelledService reports whether a parent was meant to be a Service. The default group of a parentRef is the
// Gateway API's, so no controller would report such a route.
func isMisspelledService(p nodecache.RouteParent) bool {
	return !p.IsService() && strings.EqualFold(p.Kind, "Service") && (p.Group == Group || !strings.Contains(p.Group, "."))
}

// upsert reports whether the problems of the object, if any, have not been logged yet.
func (t *Table) upsert(o *Object) (mustLog bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	k := key{o.Kind, o.Name}
	delete(t.invalid, k)
	if o.Err != nil {
		mustLog = t.addInvalid(k, o.UID)
	}
	if o.Kind == ReferenceGrant {
		t.setGrant(o.Name, o)
		return mustLog
	}
	old := t.routes[k]
	if old != nil && old.UID != o.UID {
		t.removeRoute(k, old)
	}
	if o.Route == nil {
		return mustLog
	}
	t.routes[k] = o
	t.publish(o.Route)
	if t.onStatus != nil && (old == nil || old.UID != o.UID || old.Route.Generation != o.Route.Generation || old.status() != o.status()) {
		t.onStatus(o.UID)
	}
	return old == nil || !old.Route.Equal(o.Route)
}

func (o *Object) status() Status { return Status{o.APIVersion, o.Said} }

// Remove removes the named object if its UID is one of uids, or if uids is empty.
func (t *Table) Remove(kind string, name nodecache.Name, uids ...string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	k := key{kind, name}
	matches := func(uid string) bool { return len(uids) == 0 || slices.Contains(uids, uid) }
	if uid, ok := t.invalid[k]; ok && matches(uid) {
		delete(t.invalid, k)
	}
	if g := t.grants[name]; kind == ReferenceGrant && g != nil && matches(g.UID) {
		t.setGrant(name, nil)
	}
	if r := t.routes[k]; r != nil && matches(r.UID) {
		t.removeRoute(k, r)
	}
}

// Names returns the names of all objects of the kind, in any order.
func (t *Table) Names(kind string) []nodecache.Name {
	t.mu.Lock()
	defer t.mu.Unlock()
	var names []nodecache.Name
	for k := range t.routes {
		if k.kind == kind {
			names = append(names, k.Name)
		}
	}
	if kind == ReferenceGrant {
		for name := range t.grants {
			names = append(names, name)
		}
	}
	for k := range t.invalid {
		if k.kind == kind && t.routes[k] == nil && (kind != ReferenceGrant || t.grants[k.Name] == nil) {
			names = append(names, k.Name)
		}
	}
	return names
}

// OnStatus registers f to be called with a route's UID when the route is added, its generation changes, or the agents'
// status entries change. Call it once, before the first object arrives. f runs with the table's lock held, so it must
// not block or call the table.
func (t *Table) OnStatus(f func(uid string)) { t.onStatus = f }

// OnIgnored registers f to be called when a route with [nodecache.Route.Ignored] is added or changed. Call it once,
// before the first object arrives. f must not block.
func (t *Table) OnIgnored(f func(*Object)) { t.onIgnored = f }

// Status returns the status of a route from the directory, or false if its object was deleted.
func (t *Table) Status(r *nodecache.Route) (Status, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.routes[key{r.Kind.String(), r.Key()}]
	if o == nil || o.UID != r.UID {
		return Status{}, false
	}
	return o.status(), true
}

// Counts returns the total number of objects and the number of invalid objects, by kind.
func (t *Table) Counts() (held, unread map[string]int) {
	held, unread = map[string]int{}, map[string]int{}
	for _, kind := range Kinds {
		held[kind], unread[kind] = len(t.Names(kind)), 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for k := range t.invalid {
		unread[k.kind]++
	}
	return held, unread
}

// addInvalid records an invalid object, and reports whether it still needs to be logged. mu must be held.
func (t *Table) addInvalid(k key, uid string) bool {
	const maxRemembered = 1024
	t.invalid[k] = uid
	if _, logged := t.loggedUIDs[uid]; logged {
		return false
	}
	if len(t.loggedUIDs) >= maxRemembered {
		clear(t.loggedUIDs)
	}
	t.loggedUIDs[uid] = struct{}{}
	return true
}

// removeRoute removes a route from the table and the directory. mu must be held.
func (t *Table) removeRoute(k key, o *Object) {
	delete(t.routes, k)
	t.dir.RemoveRoute(o.UID)
}

// setGrant replaces a grant, or removes it if o is nil, and republishes the routes that reference its namespace. mu
// must be held.
func (t *Table) setGrant(name nodecache.Name, o *Object) {
	if o == nil || o.Grant == nil {
		delete(t.grants, name)
	} else {
		t.grants[name] = o
	}
	for _, r := range t.routes {
		if r.Namespace != name.Namespace && hasBackendIn(r.Route, name.Namespace) {
			t.publish(r.Route)
		}
	}
}

func hasBackendIn(r *nodecache.Route, namespace string) bool {
	return slices.ContainsFunc(r.Rules, func(rule nodecache.RouteRule) bool {
		return slices.ContainsFunc(slices.Concat(rule.Backends, rule.Mirrors), func(b nodecache.RouteBackend) bool {
			return b.Service.Namespace == namespace
		})
	})
}

// publish resolves the route against the grants and writes it to the directory. mu must be held.
func (t *Table) publish(r *nodecache.Route) {
	resolved := t.resolve(r)
	if err := t.dir.UpsertRoute(resolved); errors.Is(err, nodecache.ErrOldRoute) {
		// The cluster or file was rolled back, so the older generation is now correct.
		t.dir.RemoveRoute(r.UID)
		_ = t.dir.UpsertRoute(resolved)
	}
}

// resolve returns a copy of the route with each backend marked as granted or refused. Mesh routes need no grant
// (GEP-1294). mu must be held.
func (t *Table) resolve(r *nodecache.Route) *nodecache.Route {
	out := *r
	out.Rules = slices.Clone(r.Rules)
	isMesh := slices.ContainsFunc(r.Parents, nodecache.RouteParent.IsService)
	for i := range out.Rules {
		rule := &out.Rules[i]
		rule.Backends, rule.Mirrors = slices.Clone(rule.Backends), slices.Clone(rule.Mirrors)
		for _, backends := range [][]nodecache.RouteBackend{rule.Backends, rule.Mirrors} {
			for j := range backends {
				b := &backends[j]
				b.Granted = b.Service.Namespace == r.Namespace || t.isGranted(r, b.Service)
				if b.Refused == "" && !b.Granted && !isMesh {
					b.Refused = string(gatewayv1.RouteReasonRefNotPermitted)
				}
			}
		}
	}
	out.Cost = routetable.Cost(&out)
	return &out
}

// isGranted reports whether any grant lets the route reference the Service. mu must be held.
func (t *Table) isGranted(r *nodecache.Route, service nodecache.Name) bool {
	for _, o := range t.grants {
		if o.Grant.permits(r, service) {
			return true
		}
	}
	return false
}
