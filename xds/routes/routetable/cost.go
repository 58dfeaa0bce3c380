package routetable

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/nodecache"
)

// The memory that a sidecar needs for routes, in bytes. It has two route tables, and holds the old and the new version
// of each during an update. TestRouteCostCoversEnvoysMemory in test/e2e/neighbors compares these with Envoy.
const (
	costOfHost        = 17_000 // a Service port with routes
	costOfMatch       = 35_000
	costOfByte        = 56 // a byte of a rule or match, as [budget.SizeOf] counts it
	costOfExpression  = 9_000
	costOfInstruction = 64
	// costOfOriginByte covers an instruction in the expressions of a preflight, a call and their copies for retries.
	costOfOriginByte = 4 * costOfInstruction
)

// usualCost is more than a match with a few headers, backends and filters takes. See [budget.UnusualWeight].
const usualCost = 128 << 10

// Cost estimates the bytes of memory that a route takes in each sidecar, for each Service port to which it is attached.
// Unusually large matches count several times. The cost is 0 for a route without a Service as its parent, and excludes
// JSON transcoding and preloaded backends.
func Cost(r *nodecache.Route) int {
	if !slices.ContainsFunc(r.Parents, nodecache.RouteParent.IsService) {
		return 0
	}
	bytes := costOfHost
	for i := range r.Rules {
		for m := range r.Rules[i].Matches {
			bytes += Entry{Route: r, Rule: i, Match: m}.Cost(0)
		}
	}
	return bytes
}

// Cost returns the entry's part of [Cost], with extra bytes for each of its Envoy routes. A CORS filter's origins count
// once, although its routes are repeated.
func (e Entry) Cost(extra int) int {
	rule := *e.RouteRule()
	rule.Name, rule.Matches, rule.Ignored = "", nil, nil
	copies, origins := copiesOf(&rule), 0
	rule.Filters = slices.Clone(rule.Filters)
	for i, f := range rule.Filters {
		if f.CORS != nil {
			cors := *f.CORS
			origins, cors.Origins = costOfOriginByte*budget.SizeOf(cors.Origins), nil
			rule.Filters[i].CORS = &cors
		}
	}
	fields := budget.SizeOf(rule) - budget.SizeOf(nodecache.RouteRule{}) +
		budget.SizeOf(e.RouteMatch()) - budget.SizeOf(&nodecache.RouteMatch{}) + len(e.Route.Name)
	bytes := costOfMatch + costOfByte*fields
	for _, re := range e.expressions() {
		bytes += costOfExpression + costOfInstruction*ExpressionSize(re)
	}
	bytes = min(bytes, usualCost) + budget.UnusualWeight*max(0, bytes-usualCost)
	return copies*(bytes+extra) + origins
}

// expressions returns the regular expressions that Envoy compiles for the entry's match.
func (e Entry) expressions() (all []string) {
	m, _ := Normalize(e.RouteMatch()) // an invalid expression is replaced
	path, pathType := m.Path, m.PathType
	if e.Route.Kind == nodecache.GRPCRoute {
		path, pathType = GRPCPath(m)
	}
	for _, v := range slices.Concat([]nodecache.ValueMatch{{Value: path, Type: pathType}}, m.Headers, m.Query) {
		if v.Type == nodecache.MatchRegex {
			all = append(all, v.Value)
		}
	}
	return all
}

// copiesOf returns how many times a rule's filters repeat the Envoy routes of a match.
func copiesOf(rule *nodecache.RouteRule) int {
	copies := 1
	for _, f := range rule.Filters {
		switch {
		case f.CORS != nil:
			copies *= 2 * (1 + len(GroupOrigins(f.CORS.Origins))) // preflights and calls, for each group and for all others
		case f.PathOp != nodecache.PathKeep:
			copies *= 2
		}
	}
	return copies
}
