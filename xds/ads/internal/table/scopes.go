package table

import (
	"slices"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/internal/served"
)

// Scopes is the list of scopes visible to one client.
type Scopes struct {
	ids []uint32 // in order of precedence
	// onDemand is set if the client requests clusters and CLAs by name, so that its wildcard excludes them.
	onDemand bool
	// fallback is the scope with fallbacks for nonexistent clusters, which is last in ids, or noScope.
	fallback uint32
}

const noScope = ^uint32(0)

// NewScopes returns a client's scopes: list, followed by fallback unless fallback is [xds.Shared].
func (tb *Table) NewScopes(list []xds.Scope, fallback xds.Scope, onDemand bool) Scopes {
	s := Scopes{onDemand: onDemand, fallback: noScope}
	for _, scope := range list {
		s.ids = append(s.ids, tb.scopeID(scope))
	}
	if fallback != xds.Shared {
		s.fallback = tb.scopeID(fallback)
		s.ids = append(s.ids, s.fallback)
	}
	return s
}

// Rank returns a scope's position in precedence order, or -1 if it is not visible to the client.
func (s *Scopes) Rank(scope uint32) int { return slices.Index(s.ids, scope) }

// HasFallback reports whether the client receives fallbacks for nonexistent clusters.
func (s *Scopes) HasFallback() bool { return s.fallback != noScope }

// IsFallback reports whether the entry is the fallback for a nonexistent cluster.
func (s *Scopes) IsFallback(e *Entry) bool { return e.Scope == s.fallback }

func (tb *Table) scopeID(s xds.Scope) uint32 {
	id, ok := tb.scopeIDs[s]
	if !ok {
		if n := len(tb.freeScopes); n > 0 {
			id, tb.freeScopes = tb.freeScopes[n-1], tb.freeScopes[:n-1]
		} else {
			id, tb.scopes = uint32(len(tb.scopes)), append(tb.scopes, scopeState{})
		}
		tb.scopeIDs[s], tb.scopes[id] = id, scopeState{namedOnly: s.NamedOnly(), onDemand: s.OnDemand()}
	}
	return id
}

// AddTo adds the IDs of the scopes to a set.
func (s *Scopes) AddTo(set *IDSet) {
	for _, id := range s.ids {
		set.Set(id)
	}
}

// FreeScopes releases the complete scopes without resources, except those in use, and removes their tombstones.
func (tb *Table) FreeScopes(inUse IDSet) {
	var freed IDSet
	for scope, id := range tb.scopeIDs {
		if s := &tb.scopes[id]; !inUse.Has(id) && s.completeness == xds.Complete && s.hashes == [served.Types]Hash{} {
			delete(tb.scopeIDs, scope)
			tb.freeScopes = append(tb.freeScopes, id)
			freed.Set(id)
		}
	}
	if freed.IsEmpty() {
		return
	}
	for i := range tb.slots {
		for t, entries := range tb.slots[i].entries {
			tb.slots[i].entries[t] = slices.DeleteFunc(entries, func(e *Entry) bool { return freed.Has(e.Scope) })
		}
	}
}

// Includes reports whether a scope is visible to the client.
func (tb *Table) Includes(s *Scopes, scope xds.Scope) bool {
	id, ok := tb.scopeIDs[scope]
	return ok && s.Rank(id) >= 0
}

// HidesFromWildcard reports whether a wildcard subscription to the type excludes the scope's resources.
func (tb *Table) HidesFromWildcard(s *Scopes, t xds.Type, scope uint32) bool {
	st := &tb.scopes[scope]
	return st.namedOnly || s.onDemand && st.onDemand && (t == xds.Cluster || t == xds.Endpoint)
}

// Resolve returns the entry from the client's first scope that has the resource, or nil. Scopes hidden from wildcards
// are considered only if named is set.
func (tb *Table) Resolve(t xds.Type, id uint32, s *Scopes, named bool) *Entry {
	entries := tb.slots[id].entries[t]
	if len(entries) == 0 {
		return nil
	}
	for _, scope := range s.ids {
		if !named && tb.HidesFromWildcard(s, t, scope) {
			continue
		}
		for _, e := range entries {
			if e.Scope == scope && e.Resource != nil {
				return e
			}
		}
	}
	return nil
}

// WasRemoved reports whether this process removed the resource from a scope visible to the client.
func (tb *Table) WasRemoved(t xds.Type, id uint32, s *Scopes) bool {
	return slices.ContainsFunc(tb.slots[id].entries[t], func(e *Entry) bool { return e.Resource == nil && s.Rank(e.Scope) >= 0 })
}

// Version returns the delta system version of a type. It is derived from the content of the client's scopes, in time
// proportional to the number of scopes.
func (tb *Table) Version(t xds.Type, s *Scopes) string {
	var h Hash
	for _, scope := range s.ids {
		h = h.Plus(tb.scopes[scope].hashes[t])
	}
	return h.Short()
}

// SetCompleteness records whether resources missing from the scope are known not to exist.
func (tb *Table) SetCompleteness(scope xds.Scope, c xds.Completeness) {
	tb.scopes[tb.scopeID(scope)].completeness = c
}

// Completeness returns the worst completeness of the client's scopes.
func (tb *Table) Completeness(s *Scopes) xds.Completeness {
	worst := xds.Complete
	for _, scope := range s.ids {
		worst = max(worst, tb.scopes[scope].completeness)
	}
	return worst
}
