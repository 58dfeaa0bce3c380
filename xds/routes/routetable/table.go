// Package routetable matches calls to a Service against Gateway API routes, following the service mesh rules
// (GEP-1294). It is deterministic: the same routes in any order produce the same table.
//
//	routes with the Service as parent ──New──▶ Table of one port ──Match──▶ Entry
package routetable

import (
	"cmp"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Table holds the routes that apply to calls from one namespace to one Service port. The zero value has no routes
// attached.
type Table struct {
	// Kind is the kind of all routes in the table. HTTPRoutes and GRPCRoutes are never merged (GEP-1294).
	Kind nodecache.RouteKind
	// Entries lists the matches in precedence order.
	Entries []Entry
	// Conflicted lists the HTTPRoutes that are overridden by a GRPCRoute, in no particular order.
	Conflicted []*nodecache.Route
}

// Entry is one match of a route.
type Entry struct {
	Route *nodecache.Route
	Rule  int // index in Route.Rules
	Match int // index in the rule's Matches
}

// RouteRule returns the rule of the entry.
func (e Entry) RouteRule() *nodecache.RouteRule { return &e.Route.Rules[e.Rule] }

// RouteMatch returns the match of the entry.
func (e Entry) RouteMatch() *nodecache.RouteMatch { return &e.RouteRule().Matches[e.Match] }

// Attached reports whether the Service port is a parent of the route.
func Attached(r *nodecache.Route, service nodecache.Name, port nodecache.ServicePort) bool {
	return slices.ContainsFunc(r.Parents, func(p nodecache.RouteParent) bool { return p.Selects(service, port) })
}

// Applies reports whether the route is attached to the Service port, and any call can match one of its rules.
func Applies(r *nodecache.Route, service nodecache.Name, port nodecache.ServicePort) bool {
	return Attached(r, service, port) && slices.ContainsFunc(r.Rules, mayMatch)
}

// New builds the table for clients in the namespace from the routes attached to the port. Consumer routes, in the
// clients' namespace, override producer routes, in the Service's namespace. A GRPCRoute overrides all HTTPRoutes.
// Refused rules keep their place, so that their calls do not fall through to another rule.
func New(namespace string, service nodecache.Name, port nodecache.ServicePort, routes []*nodecache.Route) Table {
	var producers, consumers []*nodecache.Route
	for _, r := range routes {
		if !Applies(r, service, port) {
			continue
		}
		switch r.Namespace {
		case service.Namespace:
			producers = append(producers, r)
		case namespace:
			consumers = append(consumers, r)
		}
	}
	if len(consumers) > 0 {
		routes = consumers
	} else {
		routes = producers
	}
	var t Table
	if slices.ContainsFunc(routes, func(r *nodecache.Route) bool { return r.Kind == nodecache.GRPCRoute }) {
		t.Kind = nodecache.GRPCRoute
	}
	for _, r := range routes {
		if r.Kind != t.Kind {
			t.Conflicted = append(t.Conflicted, r)
			continue
		}
		for i := range r.Rules {
			for m := range r.Rules[i].Matches {
				if !r.Rules[i].Matches[m].Impossible {
					t.Entries = append(t.Entries, Entry{Route: r, Rule: i, Match: m})
				}
			}
		}
	}
	slices.SortFunc(t.Entries, Entry.compare)
	return t
}

// mayMatch reports whether any call can match the rule.
func mayMatch(r nodecache.RouteRule) bool {
	return slices.ContainsFunc(r.Matches, func(m nodecache.RouteMatch) bool { return !m.Impossible })
}

// compare orders entries of the same kind by precedence, highest first.
func (e Entry) compare(f Entry) int {
	return cmp.Or(
		compareMatches(e.RouteMatch(), f.RouteMatch()),
		compareRoutes(e.Route, f.Route),
		cmp.Compare(e.Rule, f.Rule),
		cmp.Compare(e.Match, f.Match),
	)
}

// compareMatches orders matches by Gateway API precedence (HTTPRouteRule.matches and GRPCRouteRule.matches; hostnames
// do not apply to a Service parent). Fields of the other route kind are empty in both matches.
func compareMatches(a, b *nodecache.RouteMatch) int {
	return cmp.Or(
		descending(pathRank(a), pathRank(b)),
		descending(len(Prefix(a.Path)), len(Prefix(b.Path))),
		descending(nameRank(a.Service, a.MethodType), nameRank(b.Service, b.MethodType)),
		descending(len(a.Service), len(b.Service)),
		descending(nameRank(a.Method, a.MethodType), nameRank(b.Method, b.MethodType)),
		descending(len(a.Method), len(b.Method)),
		descending(min(len(a.Verb), 1), min(len(b.Verb), 1)),
		descending(len(a.Headers), len(b.Headers)),
		descending(len(a.Query), len(b.Query)),
	)
}

func descending(a, b int) int { return cmp.Compare(b, a) }

// pathRank ranks path match types. The Gateway API leaves the rank of regular expressions to the implementation, so
// they are placed between Exact and PathPrefix.
func pathRank(m *nodecache.RouteMatch) int {
	switch {
	case m.Path == "":
		return 0
	case m.PathType == nodecache.MatchExact:
		return 3
	case m.PathType == nodecache.MatchRegex:
		return 2
	}
	return 1
}

// nameRank ranks an exact service or method name above a regular expression, even a longer one, and both above no name.
func nameRank(name string, t nodecache.MatchType) int {
	switch {
	case name == "":
		return 0
	case t == nodecache.MatchRegex:
		return 1
	}
	return 2
}

// compareRoutes orders routes by age, the oldest first and a route of unknown age last, and then by
// "{namespace}/{name}".
func compareRoutes(a, b *nodecache.Route) int {
	switch {
	case a.Created.IsZero() != b.Created.IsZero():
		if a.Created.IsZero() {
			return 1
		}
		return -1
	case !a.Created.Equal(b.Created):
		return a.Created.Compare(b.Created)
	}
	// The Gateway API compares the joined string, so a-b/c sorts before a/c.
	return strings.Compare(a.Namespace+"/"+a.Name, b.Namespace+"/"+b.Name)
}
