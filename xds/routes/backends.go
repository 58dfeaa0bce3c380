package routes

import (
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
)

// BackendUse combines what the rules that reference a backend need from its cluster.
type BackendUse struct {
	Namespace  string // of one of those rules
	Retries    bool   // a rule has its own retries
	Transcodes bool   // a rule sends it transcoded calls
	isGranted  bool   // see [nodecache.RouteBackend.Granted]
}

// backendUses has the uses of one Service's backends.
type backendUses map[clustername.Backend]BackendUse

// with combines two uses. All routes share a backend's cluster, so the routes of other namespaces shape it only if its
// own namespace has none.
func (u BackendUse) with(other BackendUse) BackendUse {
	switch {
	case u.isGranted && !other.isGranted:
		return u
	case other.isGranted && !u.isGranted:
		return other
	}
	return BackendUse{
		Namespace:  max(u.Namespace, other.Namespace),
		Retries:    u.Retries || other.Retries,
		Transcodes: u.Transcodes || other.Transcodes,
		isGranted:  u.isGranted,
	}
}

// uses combines the uses by all routes, whether or not a table holds them, so that a backend does not change when other
// rules are loaded.
func (s *service) uses() backendUses {
	all := backendUses{}
	for _, uses := range s.usedBy {
		for b, use := range uses {
			all[b] = all[b].with(use)
		}
	}
	return all
}

// Backends returns the backends of a Service that any table references, sorted, and their uses. A backend has no use if the
// tables that still reference it are about to change.
func (x *Index) Backends(name nodecache.Name) ([]clustername.Backend, map[clustername.Backend]BackendUse) {
	s := x.services[name]
	if s == nil || len(s.references) == 0 {
		return nil, nil
	}
	return slices.SortedFunc(maps.Keys(s.references), clustername.Backend.Compare), s.uses()
}

// HasSessions reports whether a route that references one of the [Index.Backends] of a Service has session persistence.
func (x *Index) HasSessions(name nodecache.Name) bool {
	hasSession := func(rule nodecache.RouteRule) bool { return rule.Session != nil }
	for parent := range x.services[name].usedBy {
		for _, route := range x.services[parent].routes {
			if slices.ContainsFunc(route.Rules, hasSession) {
				return true
			}
		}
	}
	return false
}

// HasBackend reports whether a namespace's tables reference a backend. isLoaded is false if only those for
// [Clients.AllClusters] do.
func (x *Index) HasBackend(namespace string, b clustername.Backend) (isLoaded, ok bool) {
	isLoaded, ok = x.contents(namespace).backends[b]
	return isLoaded, ok
}

// TableBackend is a backend that a namespace's tables start or stop to reference.
type TableBackend struct {
	clustername.Backend
	IsLoaded bool // see [Index.HasBackend]
}

// except returns the backends that other lacks or has in another state, sorted.
func (t tableContents) except(other tableContents) (backends []TableBackend) {
	for b, isLoaded := range t.backends {
		if there, ok := other.backends[b]; !ok || there != isLoaded {
			backends = append(backends, TableBackend{b, isLoaded})
		}
	}
	slices.SortFunc(backends, func(a, b TableBackend) int { return a.Compare(b.Backend) })
	return backends
}

// setContents replaces the contents of a namespace's tables, and records the difference in their backends.
func (x *Index) setContents(t *Tables, current tableContents) {
	c := x.callers[t.Namespace]
	old := c.contents
	c.contents = current
	t.Added = current.except(old)
	t.Removed = old.except(current)
	for _, b := range t.Added {
		s := x.services[b.Service]
		put(&s.references, b.Backend, s.references[b.Backend]+1)
	}
	for _, b := range t.Removed {
		s := x.services[b.Service]
		s.references[b.Backend]--
		if s.references[b.Backend] == 0 {
			delete(s.references, b.Backend)
			x.dropIfUnused(b.Service)
		}
	}
	for name := range old.services {
		if _, ok := current.services[name]; !ok && x.services[name] != nil {
			x.services[name].encoded = nil // any other table that holds the rules encodes them again
		}
	}
}
