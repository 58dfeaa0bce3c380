package routetable

import (
	"cmp"
	"net/textproto"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Call holds the request attributes that a match can use.
type Call struct {
	Path string // including the query, if any
	Verb string // HTTP method
	// Headers maps case-insensitive names to values. It may be nil.
	Headers map[string]string
	// Repeated has further values of Headers, under the same keys. Any one value can meet a condition. It may be nil.
	Repeated map[string][]string
}

// Match returns the first entry that matches the call.
func (t *Table) Match(c Call) (Entry, bool) {
	for _, e := range t.Entries {
		if m, _ := Normalize(e.RouteMatch()); matches(m, c, t.Kind) {
			return e, true
		}
	}
	return Entry{}, false
}

// Normalize returns a copy of the match as clients evaluate it. If one of its regular expressions is unusable, it also
// returns an error, and the expression is replaced by a wider one: the calls that such a match selects must fail.
func Normalize(in *nodecache.RouteMatch) (*nodecache.RouteMatch, error) {
	var first error
	rewrite := func(value *string, t nodecache.MatchType, isName bool) {
		if t != nodecache.MatchRegex || isName && *value == "" {
			return
		}
		re, err := normalize(*value, isName)
		if err != nil {
			re, first = widen(*value), cmp.Or(first, err)
		}
		*value = re
	}
	m := *in
	rewrite(&m.Path, m.PathType, false)
	rewrite(&m.Service, m.MethodType, true)
	rewrite(&m.Method, m.MethodType, true)
	m.Headers, m.Query = slices.Clone(m.Headers), slices.Clone(m.Query)
	for _, values := range [][]nodecache.ValueMatch{m.Headers, m.Query} {
		for i := range values {
			rewrite(&values[i].Value, values[i].Type, false)
		}
	}
	for i, q := range m.Query {
		if q.Type == nodecache.MatchExact && url.QueryEscape(q.Value) != q.Value {
			m.Query[i].Value, m.Query[i].Type = anyEncoding(q.Value), nodecache.MatchRegex
		}
	}
	return &m, first
}

// anyEncoding returns an expression for a query value, with or without percent-encoding. Envoy does not decode values,
// and client libraries differ in which characters they encode.
func anyEncoding(value string) string {
	var re strings.Builder
	for _, r := range value {
		literal := string(r)
		switch encoded := url.QueryEscape(literal); encoded {
		case literal:
			re.WriteString(regexp.QuoteMeta(literal))
		case "+":
			re.WriteString(`(?:\+|%20)`)
		default:
			re.WriteString("(?:" + regexp.QuoteMeta(literal) + "|(?i:" + encoded + "))")
		}
	}
	return re.String()
}

// GRPCPath returns the condition on the path /service/method of a normalized GRPCRoute match. Unlike in an HTTPRoute,
// a prefix ends with a slash.
func GRPCPath(m *nodecache.RouteMatch) (string, nodecache.MatchType) {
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
		return "/", nodecache.MatchPrefix
	case m.MethodType == nodecache.MatchRegex || m.Service == "":
		return "/" + part(m.Service) + "/" + part(m.Method), nodecache.MatchRegex
	case m.Method == "":
		return "/" + m.Service + "/", nodecache.MatchPrefix
	}
	return "/" + m.Service + "/" + m.Method, nodecache.MatchExact
}

func matches(m *nodecache.RouteMatch, c Call, kind nodecache.RouteKind) bool {
	path, query, _ := strings.Cut(c.Path, "?")
	if kind == nodecache.GRPCRoute {
		if pattern, t := GRPCPath(m); !matchesValue(pattern, path, t) {
			return false
		}
	} else if !matchesPath(m, path) || m.Verb != "" && m.Verb != c.Verb {
		return false
	}
	headers := textproto.MIMEHeader{}
	for name, value := range c.Headers {
		for _, v := range append([]string{value}, c.Repeated[name]...) {
			headers.Add(name, v)
		}
	}
	for _, h := range m.Headers {
		if !slices.ContainsFunc(headers.Values(h.Name), func(v string) bool { return matchesValue(h.Value, v, h.Type) }) {
			return false
		}
	}
	for _, q := range m.Query {
		value, ok := queryParameter(query, q.Name)
		if !ok || !matchesValue(q.Value, value, q.Type) {
			return false
		}
	}
	return true
}

// queryParameter returns the first value of a query parameter. As in Envoy, the value is not decoded.
func queryParameter(query, name string) (string, bool) {
	for part := range strings.SplitSeq(query, "&") {
		if key, value, _ := strings.Cut(part, "="); key == name {
			return value, true
		}
	}
	return "", false
}

func matchesPath(m *nodecache.RouteMatch, path string) bool {
	if m.PathType != nodecache.MatchPrefix {
		return matchesValue(m.Path, path, m.PathType)
	}
	rest, ok := strings.CutPrefix(path, Prefix(m.Path))
	return ok && (rest == "" || rest[0] == '/')
}

// matchesValue evaluates a condition. As in Envoy, a regular expression must match the whole value.
func matchesValue(pattern, value string, t nodecache.MatchType) bool {
	switch t {
	case nodecache.MatchExact:
		return pattern == value
	case nodecache.MatchPrefix:
		return strings.HasPrefix(value, pattern)
	}
	re, err := regexp.Compile(`^(?:` + pattern + `)$`)
	return err == nil && re.MatchString(value)
}

// Prefix strips trailing slashes from a path prefix, as the Gateway API ignores them. It returns "" for the root
// prefix.
func Prefix(path string) string { return strings.TrimRight(path, "/") }

// maxGroupBytes keeps the regular expression for a group of origins below [MaxExpressionSize].
const maxGroupBytes = MaxExpressionSize / 2

// GroupOrigins divides the origins of a CORS filter into groups that need one Envoy route each. A response only echoes the
// origin, so exact origins share a route. An origin with a wildcard is alone in its group.
func GroupOrigins(origins []string) (groups [][]string) {
	exact, bytes := -1, 0 // the index and size of the last group of exact origins
	for _, origin := range origins {
		switch {
		case strings.Contains(origin, "*"):
			groups = append(groups, []string{origin})
		case exact < 0 || bytes+len(origin) > maxGroupBytes:
			exact, bytes = len(groups), len(origin)
			groups = append(groups, []string{origin})
		default:
			groups[exact] = append(groups[exact], origin)
			bytes += len(origin)
		}
	}
	return groups
}
