package envoy

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode/utf8"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources/routetable"
)

// CheckMatch returns an error if Envoy would reject an entry's match. Such entries are omitted from the route table.
func CheckMatch(e routetable.Entry) error {
	_, err := routeMatch(e)
	return err
}

// routeMatch returns an entry's match, or an error if Envoy would reject it.
func routeMatch(e routetable.Entry) (*routev3.RouteMatch, error) {
	m, out := e.RouteMatch(), &routev3.RouteMatch{}
	if e.Route.Kind == nodecache.GRPCRoute {
		setGRPCPath(out, m)
	} else {
		setPath(out, m.Path, m.PathType)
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
	err := out.ValidateAll()
	for _, re := range regexesOf(out) {
		err = errors.Join(err, checkRegex(re))
	}
	return out, err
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

// setGRPCPath matches /service/method.
func setGRPCPath(out *routev3.RouteMatch, m *nodecache.RouteMatch) {
	part := func(name string) string {
		switch {
		case name == "":
			return "[^/]+"
		case m.MethodType == nodecache.MatchRegex:
			return "(?:" + name + ")"
		}
		return regexp.QuoteMeta(name)
	}
	switch {
	case m.Service == "" && m.Method == "":
		out.PathSpecifier = &routev3.RouteMatch_Prefix{Prefix: "/"}
	case m.MethodType == nodecache.MatchRegex || m.Service == "":
		out.PathSpecifier = &routev3.RouteMatch_SafeRegex{SafeRegex: regex("/" + part(m.Service) + "/" + part(m.Method))}
	case m.Method == "":
		out.PathSpecifier = &routev3.RouteMatch_Prefix{Prefix: "/" + m.Service + "/"}
	default:
		out.PathSpecifier = &routev3.RouteMatch_Path{Path: "/" + m.Service + "/" + m.Method}
	}
}

func regex(re string) *matcherv3.RegexMatcher { return &matcherv3.RegexMatcher{Regex: re} }

func matchValue(value string, t nodecache.MatchType) *matcherv3.StringMatcher {
	if t == nodecache.MatchRegex {
		return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: regex(value)}}
	}
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: value}}
}

func headerMatcher(name string, value *matcherv3.StringMatcher) *routev3.HeaderMatcher {
	return &routev3.HeaderMatcher{Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: value}}
}

// maxRegex is the maximum program size of a regular expression. Envoy rejects a route table if an expression exceeds
// re2.max_program_size.error_level, which defaults to 100 instructions.
const maxRegex = 100

// checkRegex returns an error for an expression that Envoy would not compile. Go and Envoy both use RE2 syntax, but
// Envoy 1.40 matches bytes, so it rejects code points such as \x{100}.
func checkRegex(re string) error {
	if strings.Contains(re, `\x{`) {
		return fmt.Errorf(`invalid regular expression %q: escapes such as \x{e9} are not supported`, re)
	}
	tree, err := syntax.Parse(re, syntax.Perl)
	if err != nil {
		return fmt.Errorf("invalid regular expression %q: %w", re, err)
	}
	prog, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return fmt.Errorf("invalid regular expression %q: %w", re, err)
	}
	if n := programSize(prog); n > maxRegex {
		return fmt.Errorf("regular expression %q is too complex: %d instructions, maximum is %d", re, n, maxRegex)
	}
	return nil
}

// programSize returns an upper bound on RE2's program size. RE2 works on bytes rather than runes, and adds a few
// instructions of its own.
func programSize(prog *syntax.Prog) int {
	n := 4
	for i := range prog.Inst {
		switch in := &prog.Inst[i]; {
		case in.Op == syntax.InstRune1:
			n += utf8.RuneLen(in.Rune[0])
		case in.Op == syntax.InstRune && in.Rune[len(in.Rune)-1] < utf8.RuneSelf:
			n += (len(in.Rune) + 1) / 2
		case in.Op == syntax.InstRune || in.Op == syntax.InstRuneAny || in.Op == syntax.InstRuneAnyNotNL:
			n += 8
		default:
			n++
		}
	}
	return n
}

// regexesOf returns every regular expression of a match.
func regexesOf(m *routev3.RouteMatch) []string {
	all := []*matcherv3.RegexMatcher{m.GetSafeRegex()}
	for _, h := range m.GetHeaders() {
		all = append(all, h.GetStringMatch().GetSafeRegex())
	}
	for _, q := range m.GetQueryParameters() {
		all = append(all, q.GetStringMatch().GetSafeRegex())
	}
	var res []string
	for _, r := range all {
		if r != nil {
			res = append(res, r.GetRegex())
		}
	}
	return res
}
