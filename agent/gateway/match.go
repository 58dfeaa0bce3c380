package gateway

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// httpMethods lists the methods allowed in a match.
var httpMethods = []gatewayv1.HTTPMethod{
	gatewayv1.HTTPMethodGet, gatewayv1.HTTPMethodHead, gatewayv1.HTTPMethodPost, gatewayv1.HTTPMethodPut, gatewayv1.HTTPMethodDelete,
	gatewayv1.HTTPMethodConnect, gatewayv1.HTTPMethodOptions, gatewayv1.HTTPMethodTrace, gatewayv1.HTTPMethodPatch,
}

// Patterns for the names in a gRPC path, from the API schema.
var (
	grpcService = regexp.MustCompile(`^\.?[A-Za-z_][A-Za-z_0-9]*(\.[A-Za-z_][A-Za-z_0-9]*)*$`)
	grpcMethod  = regexp.MustCompile(`^[A-Za-z_][A-Za-z_0-9]*$`)
)

// isToken reports whether the text can be the name of a header or query parameter (RFC 9110,
// section 5.6.2).
var isToken = regexp.MustCompile("^[A-Za-z0-9!#$%&'*+\\-.^_`|~]+$").MatchString

func httpMatch(in *gatewayv1.HTTPRouteMatch) (m nodecache.RouteMatch, err error) {
	path := ptr.Deref(in.Path, gatewayv1.HTTPPathMatch{})
	if m.Path, m.PathType, err = pathMatch(ptr.Deref(path.Type, gatewayv1.PathMatchPathPrefix), ptr.Deref(path.Value, "/")); err != nil {
		return m, err
	}
	if v := ptr.Deref(in.Method, ""); v != "" {
		if !slices.Contains(httpMethods, v) {
			return m, unsupported("unsupported method %q", v)
		}
		m.Verb = string(v)
	}
	for _, h := range in.Headers {
		m.Headers, err = header(m.Headers, string(ptr.Deref(h.Type, gatewayv1.HeaderMatchExact)), string(h.Name), h.Value)
		if err != nil {
			return m, err
		}
	}
	for _, q := range in.QueryParams {
		m.Query, err = valueMatch(m.Query, "query parameter", string(ptr.Deref(q.Type, gatewayv1.QueryParamMatchExact)), string(q.Name), q.Value)
		if err != nil {
			return m, err
		}
	}
	return m, nil
}

func grpcMatch(in *gatewayv1.GRPCRouteMatch) (m nodecache.RouteMatch, err error) {
	method := ptr.Deref(in.Method, gatewayv1.GRPCMethodMatch{})
	m.Service, m.Method = ptr.Deref(method.Service, ""), ptr.Deref(method.Method, "")
	if m.MethodType, err = matchType(string(ptr.Deref(method.Type, gatewayv1.GRPCMethodMatchExact)), m.Service, m.Method); err != nil {
		return m, err
	}
	if m.MethodType == nodecache.MatchExact {
		if m.Service != "" && !grpcService.MatchString(m.Service) || m.Method != "" && !grpcMethod.MatchString(m.Method) {
			return m, unsupported("invalid gRPC method %q or service %q", m.Method, m.Service)
		}
	}
	for _, h := range in.Headers {
		m.Headers, err = header(m.Headers, string(ptr.Deref(h.Type, gatewayv1.GRPCHeaderMatchExact)), string(h.Name), h.Value)
		if err != nil {
			return m, err
		}
	}
	return m, nil
}

// pathMatch converts a path match. A prefix matches whole path segments, so a trailing slash is ignored.
func pathMatch(kind gatewayv1.PathMatchType, value string) (string, nodecache.MatchType, error) {
	if kind == gatewayv1.PathMatchPathPrefix {
		value = cmp.Or(strings.TrimRight(value, "/"), "/")
	}
	switch {
	case kind == gatewayv1.PathMatchRegularExpression:
		t, err := matchType(string(kind), value)
		return value, t, err
	case kind != gatewayv1.PathMatchExact && kind != gatewayv1.PathMatchPathPrefix:
		return value, 0, unsupported("unsupported path type %q", kind)
	case !strings.HasPrefix(value, "/") || !isPrintable(value) || strings.ContainsAny(value, "?#"):
		return value, 0, unsupported("invalid path %q", value)
	case kind == gatewayv1.PathMatchExact:
		return value, nodecache.MatchExact, nil
	}
	return value, nodecache.MatchPrefix, nil
}

// matchType converts an Exact or RegularExpression match type. Go and Envoy both use RE2 syntax.
func matchType(kind string, values ...string) (nodecache.MatchType, error) {
	switch kind {
	case string(gatewayv1.HeaderMatchExact):
		return nodecache.MatchExact, nil
	case string(gatewayv1.HeaderMatchRegularExpression):
		for _, v := range values {
			if _, err := regexp.Compile(v); err != nil {
				return nodecache.MatchRegex, unsupported("%s", format.OneLine(err))
			}
		}
		return nodecache.MatchRegex, nil
	}
	return 0, unsupported("unsupported match type %q", kind)
}

// header appends a header match. Header names are case-insensitive.
func header(to []nodecache.ValueMatch, kind, name, value string) ([]nodecache.ValueMatch, error) {
	return valueMatch(to, "header", kind, strings.ToLower(name), value)
}

// valueMatch appends a match. If a name is repeated, the first match wins.
func valueMatch(to []nodecache.ValueMatch, what, kind, name, value string) ([]nodecache.ValueMatch, error) {
	t, err := matchType(kind, value)
	switch {
	case err != nil:
		return to, err
	case !isToken(name):
		return to, unsupported("invalid %s %q", what, name)
	case !isPrintable(value):
		return to, unsupported("%s %s: invalid value %q", what, name, value)
	case slices.ContainsFunc(to, func(m nodecache.ValueMatch) bool { return m.Name == name }):
		return to, nil
	}
	return append(to, nodecache.ValueMatch{Name: name, Value: value, Type: t}), nil
}

// isPrintable reports whether s is free of CR, LF and NUL.
func isPrintable(s string) bool { return !strings.ContainsAny(s, "\r\n\x00") }
