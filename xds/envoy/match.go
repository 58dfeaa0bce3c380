package envoy

import (
	"math"
	"regexp"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// CheckMatch returns an error if Envoy would reject an entry's match, which happens only for conditions that no call
// can meet. Such entries are omitted from the route table.
func CheckMatch(e routetable.Entry) error {
	_, err := routeMatch(e)
	return err
}

// routeMatch returns an entry's normalized match, or an error if Envoy would reject it.
func routeMatch(e routetable.Entry) (*routev3.RouteMatch, error) {
	m, _ := routetable.Normalize(e.RouteMatch()) // [checkEntry] reports the error
	out := &routev3.RouteMatch{}
	if e.Route.Kind != nodecache.GRPCRoute {
		setPath(out, m.Path, m.PathType)
	} else if path, t := routetable.GRPCPath(m); t == nodecache.MatchPrefix {
		out.PathSpecifier = &routev3.RouteMatch_Prefix{Prefix: path}
	} else {
		setPath(out, path, t)
	}
	if m.Verb != "" {
		out.Headers = append(out.Headers, headerMatcher(":method", matchValue(m.Verb, nodecache.MatchExact)))
	}
	for _, h := range m.Headers {
		out.Headers = append(out.Headers, headerMatcher(h.Name, matchValue(h.Value, h.Type)))
	}
	for _, q := range m.Query {
		out.QueryParameters = append(out.QueryParameters, &routev3.QueryParameterMatcher{
			Name:                         q.Name,
			QueryParameterMatchSpecifier: &routev3.QueryParameterMatcher_StringMatch{StringMatch: matchValue(q.Value, q.Type)},
		})
	}
	return out, out.ValidateAll()
}

func setPath(out *routev3.RouteMatch, path string, t nodecache.MatchType) {
	prefix := routetable.Prefix(path)
	switch {
	case t == nodecache.MatchExact:
		out.PathSpecifier = &routev3.RouteMatch_Path{Path: path}
	case t == nodecache.MatchRegex:
		out.PathSpecifier = &routev3.RouteMatch_SafeRegex{SafeRegex: regex(path)}
	case prefix == "":
		out.PathSpecifier = &routev3.RouteMatch_Prefix{Prefix: "/"}
	default:
		out.PathSpecifier = &routev3.RouteMatch_PathSeparatedPrefix{PathSeparatedPrefix: prefix}
	}
}

// defaultProgramSize is Envoy's default limit on the instructions of a regular expression. Envoy rejects a whole route
// table over one expression that exceeds it.
const defaultProgramSize = 100

// hasUnicode reports whether an expression may name characters beyond ASCII, whose instructions depend on the Envoy
// version.
var hasUnicode = regexp.MustCompile(`[^[:ascii:]]|\\[pPx23]`).MatchString

// regex returns a matcher for an expression of any size. It lifts the limit by a deprecated field, because the runtime
// key that replaces the field would have to reach a sidecar before its route tables.
func regex(re string) *matcherv3.RegexMatcher {
	m := &matcherv3.RegexMatcher{Regex: re}
	if routetable.ExpressionSize(re) > defaultProgramSize || hasUnicode(re) {
		engine := &matcherv3.RegexMatcher_GoogleRE2{MaxProgramSize: number(math.MaxInt32)} //nolint:staticcheck // see above
		m.EngineType = &matcherv3.RegexMatcher_GoogleRe2{GoogleRe2: engine}                //nolint:staticcheck // see above
	}
	return m
}

func matchValue(value string, t nodecache.MatchType) *matcherv3.StringMatcher {
	if t == nodecache.MatchRegex {
		return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: regex(value)}}
	}
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: value}}
}

func headerMatcher(name string, value *matcherv3.StringMatcher) *routev3.HeaderMatcher {
	return &routev3.HeaderMatcher{Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: value}}
}
