//go:build integration

package explain_test

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// This file is a model of Gateway API routing that shares no code with the agent. It catches mistakes on which the
// clients and explain call agree.

// Outcomes of a call, other than the name of a backend.
const (
	failed    = "failed"
	unmatched = "unmatched"
)

// Match types.
const (
	exact  = "Exact"
	prefix = "PathPrefix"
	regex  = "RegularExpression"
)

// condition compares one part of a call. The zero value accepts every call.
type condition struct {
	kind, value string
	// widened is set if value is not an RE2 expression. It matches the calls that must fail for that reason.
	widened string
}

func (c condition) accepts(value string) bool {
	switch c.kind {
	case exact:
		return value == c.value
	case prefix:
		return strings.HasPrefix(value+"/", strings.TrimSuffix(c.value, "/")+"/")
	case regex:
		re := regexp.MustCompile(cmp.Or(c.widened, c.value))
		re.Longest()
		return slices.Equal(re.FindStringIndex(value), []int{0, len(value)})
	}
	return true
}

// rank orders conditions on the same part of a call, highest first.
func (c condition) rank() []int {
	length := len(c.value)
	if c.kind == prefix {
		length = len(strings.TrimSuffix(c.value, "/"))
	}
	return []int{slices.Index([]string{"", prefix, regex, exact}, c.kind), length}
}

type modelMatch struct {
	path, service, method condition
	verb                  string
	headers, query        map[string]condition
}

func (m *modelMatch) accepts(c *modelCall) bool {
	path, query, _ := strings.Cut(c.path, "?")
	service, method, _ := strings.Cut(path[1:], "/")
	if !m.path.accepts(path) || !m.service.accepts(service) || !m.method.accepts(method) ||
		m.verb != "" && m.verb != cmp.Or(c.verb, "POST") {
		return false
	}
	for name, want := range m.headers {
		if !slices.ContainsFunc(c.headers[strings.ToLower(name)], want.accepts) {
			return false
		}
	}
	parameters := map[string]string{}
	for _, p := range slices.Backward(strings.Split(query, "&")) { // the first value counts
		name, value, _ := strings.Cut(p, "=")
		parameters[name] = value
	}
	for name, want := range m.query {
		if value, ok := parameters[name]; !ok || !want.accepts(value) {
			return false
		}
	}
	return true
}

func (m *modelMatch) rank() []int {
	return slices.Concat(m.path.rank(), m.service.rank(), m.method.rank(),
		[]int{min(len(m.verb), 1), len(m.headers), len(m.query)})
}

func (m *modelMatch) isInvalid() bool {
	all := slices.Concat([]condition{m.path, m.service, m.method}, slices.Collect(maps.Values(m.headers)))
	return slices.ContainsFunc(all, func(c condition) bool { return c.widened != "" })
}

type modelRule struct {
	matches  []modelMatch
	outcomes []string // of the backends with a weight
	isUnsafe bool     // it has an unsupported filter
	// changesRequest is set if the rule has a filter that only a sidecar can apply to a request.
	changesRequest bool
}

type modelRoute struct {
	kind, namespace, name string
	minute                int // of the creationTimestamp
	rules                 []modelRule
}

// modelCall is a gRPC call, or an HTTP request if verb is set.
type modelCall struct {
	path, verb string
	headers    map[string][]string
	// isProxyless is set if a gRPC library routes the call.
	isProxyless bool
}

// proxyless returns the call as a gRPC library matches it. The Gateway API leaves repeated headers to the implementation.
func (c *modelCall) proxyless() *modelCall {
	out := &modelCall{path: c.path, headers: map[string][]string{}, isProxyless: true}
	for name, values := range c.headers {
		out.headers[name] = []string{strings.Join(values, ",")}
	}
	return out
}

// predict returns the possible outcomes of a call from the namespace shop, sorted.
func predict(routes []modelRoute, c *modelCall) []string {
	prefer := func(is func(modelRoute) bool) {
		if slices.ContainsFunc(routes, is) {
			routes = slices.DeleteFunc(slices.Clone(routes), func(r modelRoute) bool { return !is(r) })
		}
	}
	prefer(func(r modelRoute) bool { return r.namespace != "other" })
	prefer(func(r modelRoute) bool { return r.namespace == "shop" })
	prefer(func(r modelRoute) bool { return r.kind == "GRPCRoute" })
	routes = slices.SortedFunc(slices.Values(routes), func(a, b modelRoute) int {
		return cmp.Or(cmp.Compare(a.minute, b.minute), cmp.Compare(a.name, b.name))
	})
	var best *modelRule
	var bestRank []int
	for _, r := range routes {
		for _, rule := range r.rules {
			for _, m := range rule.matches {
				if m.accepts(c) && slices.Compare(m.rank(), bestRank) > 0 {
					best, bestRank = &rule, m.rank()
				}
			}
		}
	}
	switch {
	case best == nil:
		return []string{unmatched}
	case best.isUnsafe, best.changesRequest && c.isProxyless, len(best.outcomes) == 0,
		slices.ContainsFunc(best.matches, func(m modelMatch) bool { return m.isInvalid() }):
		return []string{failed}
	}
	return slices.Compact(slices.Sorted(slices.Values(best.outcomes)))
}
