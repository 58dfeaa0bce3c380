package routetable

import (
	"net/textproto"
	"regexp"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Call holds the request attributes that a match can use.
type Call struct {
	Path string // including the query, if any
	Verb string // HTTP method
	// Headers maps case-insensitive names to values. It may be nil.
	Headers map[string]string
}

// Match returns the first entry that matches the call.
func (t *Table) Match(c Call) (Entry, bool) {
	for _, e := range t.Entries {
		if matches(e.RouteMatch(), c, t.Kind) {
			return e, true
		}
	}
	return Entry{}, false
}

func matches(m *nodecache.RouteMatch, c Call, kind nodecache.RouteKind) bool {
	path, query, _ := strings.Cut(c.Path, "?")
	if kind == nodecache.GRPCRoute {
		service, method, ok := strings.Cut(strings.TrimPrefix(path, "/"), "/")
		if !ok || m.Service != "" && !matchesValue(m.Service, service, m.MethodType) ||
			m.Method != "" && !matchesValue(m.Method, method, m.MethodType) {
			return false
		}
	} else if !matchesPath(m, path) || m.Verb != "" && m.Verb != c.Verb {
		return false
	}
	headers := map[string]string{}
	for name, value := range c.Headers {
		headers[textproto.CanonicalMIMEHeaderKey(name)] = value
	}
	for _, h := range m.Headers {
		value, ok := headers[textproto.CanonicalMIMEHeaderKey(h.Name)]
		if !ok || !matchesValue(h.Value, value, h.Type) {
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

// matchesValue compares the whole value, as Envoy does.
func matchesValue(pattern, value string, t nodecache.MatchType) bool {
	if t != nodecache.MatchRegex {
		return pattern == value
	}
	re, err := regexp.Compile(`^(?:` + pattern + `)$`)
	return err == nil && re.MatchString(value)
}

// Prefix strips trailing slashes from a path prefix, as the Gateway API ignores them. It returns "" for the root
// prefix.
func Prefix(path string) string { return strings.TrimRight(path, "/") }
