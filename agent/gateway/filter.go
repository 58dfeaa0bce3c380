package gateway

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/nodecache"
)

// readFilters converts the filters of a rule or backend. An unsupported filter is omitted and invalidates the rule.
func readFilters[T any](rule *nodecache.RouteRule, in []T, read func(*T) (nodecache.RouteFilter, error)) []nodecache.RouteFilter {
	var out []nodecache.RouteFilter
	for i := range in {
		f, err := read(&in[i])
		if err != nil {
			refuse(rule, err)
			continue
		}
		out = append(out, f)
	}
	has := func(t nodecache.FilterType) bool {
		return slices.ContainsFunc(out, func(f nodecache.RouteFilter) bool { return f.Type == t })
	}
	if has(nodecache.FilterRedirect) && has(nodecache.FilterRewrite) {
		refuse(rule, &refusal{gatewayv1.RouteReasonIncompatibleFilters, "RequestRedirect cannot be combined with URLRewrite"})
	}
	return out
}

// readMirrors splits a rule's filters into mirrors and other filters. mirror reports whether a filter is a mirror.
func readMirrors[T any](rule *nodecache.RouteRule, namespace string, in []T, mirror func(*T) (bool, *gatewayv1.HTTPRequestMirrorFilter)) (mirrors []nodecache.RouteBackend, rest []T) {
	for i := range in {
		is, m := mirror(&in[i])
		if !is {
			rest = append(rest, in[i])
			continue
		}
		if m == nil {
			refuse(rule, unsupported("filter %s is missing its configuration", gatewayv1.HTTPRouteFilterRequestMirror))
			continue
		}
		copies, err := mirrorPerMillion(m)
		refuse(rule, err)
		b := backend(namespace, &gatewayv1.BackendRef{BackendObjectReference: m.BackendRef})
		b.Weight = copies
		mirrors = append(mirrors, b)
	}
	return mirrors, rest
}

// mirrorPerMillion returns the fraction of calls to mirror, in parts per million.
func mirrorPerMillion(m *gatewayv1.HTTPRequestMirrorFilter) (uint32, error) {
	const million = 1_000_000
	n, of := int64(1), int64(1)
	switch {
	case m.Percent != nil && m.Fraction != nil:
		return 0, unsupported("a mirror cannot set both percent and fraction")
	case m.Percent != nil:
		n, of = int64(*m.Percent), 100
	case m.Fraction != nil:
		n, of = int64(m.Fraction.Numerator), int64(ptr.Deref(m.Fraction.Denominator, 100))
	}
	if n < 0 || of < 1 || n > of {
		return 0, unsupported("invalid mirror fraction %d/%d: must be between 0 and 1", n, of)
	}
	return uint32(n * million / of), nil
}

func httpFilter(in *gatewayv1.HTTPRouteFilter) (nodecache.RouteFilter, error) {
	switch in.Type {
	case gatewayv1.HTTPRouteFilterRequestHeaderModifier:
		return headerFilter(nodecache.FilterRequestHeaders, in.RequestHeaderModifier)
	case gatewayv1.HTTPRouteFilterResponseHeaderModifier:
		return headerFilter(nodecache.FilterResponseHeaders, in.ResponseHeaderModifier)
	case gatewayv1.HTTPRouteFilterRequestRedirect:
		r := in.RequestRedirect
		if r == nil {
			return nodecache.RouteFilter{}, unsupported("filter %s is missing its configuration", in.Type)
		}
		f := nodecache.RouteFilter{
			Type: nodecache.FilterRedirect, Scheme: strings.ToLower(ptr.Deref(r.Scheme, "")), Hostname: string(ptr.Deref(r.Hostname, "")),
			Port: port(r.Port), Status: ptr.Deref(r.StatusCode, 0),
		}
		if f.Scheme != "" && f.Scheme != "http" && f.Scheme != "https" {
			return f, unsupported("unsupported redirect scheme %q", f.Scheme)
		}
		switch f.Status {
		case 0, 301, 302, 303, 307, 308:
		default:
			return f, unsupported("unsupported redirect status %d", f.Status)
		}
		return pathFilter(f, r.Path)
	case gatewayv1.HTTPRouteFilterURLRewrite:
		r := in.URLRewrite
		if r == nil {
			return nodecache.RouteFilter{}, unsupported("filter %s is missing its configuration", in.Type)
		}
		return pathFilter(nodecache.RouteFilter{Type: nodecache.FilterRewrite, Hostname: string(ptr.Deref(r.Hostname, ""))}, r.Path)
	case gatewayv1.HTTPRouteFilterCORS:
		return corsFilter(in.CORS)
	}
	return nodecache.RouteFilter{}, unsupportedFilter(string(in.Type))
}

// corsOrigin is the origin pattern from the API schema.
var corsOrigin = regexp.MustCompile(`^(\*|https?://((\*\.)?([a-zA-Z0-9-]+\.)*[a-zA-Z0-9-]+|\*)(:[0-9]{1,5})?)$`)

func corsFilter(in *gatewayv1.HTTPCORSFilter) (nodecache.RouteFilter, error) {
	f := nodecache.RouteFilter{Type: nodecache.FilterCORS}
	if in == nil {
		return f, unsupported("filter %s is missing its configuration", gatewayv1.HTTPRouteFilterCORS)
	}
	const defaultMaxAge = 5 // seconds
	c := &nodecache.CORS{Credentials: ptr.Deref(in.AllowCredentials, false), MaxAge: time.Duration(cmp.Or(in.MaxAge, defaultMaxAge)) * time.Second}
	for _, o := range in.AllowOrigins {
		origin := strings.ToLower(string(o))
		if !corsOrigin.MatchString(origin) {
			return f, unsupported("invalid CORS origin %q", o)
		}
		// Browsers omit the default port.
		if rest, ok := strings.CutSuffix(origin, ":80"); ok && strings.HasPrefix(origin, "http:") {
			origin = rest
		} else if rest, ok := strings.CutSuffix(origin, ":443"); ok && strings.HasPrefix(origin, "https:") {
			origin = rest
		}
		c.Origins = append(c.Origins, origin)
	}
	for _, m := range in.AllowMethods {
		if m != "*" && !slices.Contains(httpMethods, gatewayv1.HTTPMethod(m)) {
			return f, unsupported("unsupported method %q", m)
		}
		c.Methods = append(c.Methods, string(m))
	}
	var err error
	if c.Headers, err = headerNames(in.AllowHeaders); err != nil {
		return f, err
	}
	if c.ExposedHeaders, err = headerNames(in.ExposeHeaders); err != nil {
		return f, err
	}
	f.CORS = c
	return f, nil
}

func headerNames(in []gatewayv1.HTTPHeaderName) ([]string, error) {
	var out []string
	for _, name := range in {
		if !isToken(string(name)) {
			return nil, unsupported("invalid header %q", name)
		}
		out = append(out, string(name))
	}
	return out, nil
}

func grpcFilter(in *gatewayv1.GRPCRouteFilter) (nodecache.RouteFilter, error) {
	switch in.Type {
	case gatewayv1.GRPCRouteFilterRequestHeaderModifier:
		return headerFilter(nodecache.FilterRequestHeaders, in.RequestHeaderModifier)
	case gatewayv1.GRPCRouteFilterResponseHeaderModifier:
		return headerFilter(nodecache.FilterResponseHeaders, in.ResponseHeaderModifier)
	}
	return nodecache.RouteFilter{}, unsupportedFilter(string(in.Type))
}

// unsupportedFilter returns the error for an unsupported filter. RequestMirror is supported only at rule level, because
// Envoy mirrors the calls of a route, not of a single backend.
func unsupportedFilter(name string) error {
	if name == string(gatewayv1.HTTPRouteFilterRequestMirror) {
		return unsupported("filter %q is not supported on a backend; move it to the rule's filters", name)
	}
	return unsupported("unsupported filter %q", name)
}

// pathFilter validates the filter's hostname and adds its path modifier.
func pathFilter(f nodecache.RouteFilter, path *gatewayv1.HTTPPathModifier) (nodecache.RouteFilter, error) {
	if f.Hostname != "" && (!isToken(f.Hostname) || strings.Contains(f.Hostname, "*")) {
		return f, unsupported("invalid hostname %q", f.Hostname)
	}
	if path == nil {
		return f, nil
	}
	switch path.Type {
	case gatewayv1.FullPathHTTPPathModifier:
		f.PathOp, f.ReplacePath = nodecache.PathFull, ptr.Deref(path.ReplaceFullPath, "")
	case gatewayv1.PrefixMatchHTTPPathModifier:
		f.PathOp, f.ReplacePath = nodecache.PathPrefix, ptr.Deref(path.ReplacePrefixMatch, "")
	default:
		return f, unsupported("unsupported path modifier %q", path.Type)
	}
	if !isPrintable(f.ReplacePath) {
		return f, unsupported("invalid path %q", f.ReplacePath)
	}
	return f, nil
}

func headerFilter(t nodecache.FilterType, in *gatewayv1.HTTPHeaderFilter) (nodecache.RouteFilter, error) {
	f := nodecache.RouteFilter{Type: t}
	if in == nil {
		return f, unsupported("header filter is missing its configuration")
	}
	var err error
	if f.Set, err = headers(in.Set); err != nil {
		return f, err
	}
	if f.Add, err = headers(in.Add); err != nil {
		return f, err
	}
	for _, name := range in.Remove {
		if !isToken(name) {
			return f, unsupported("invalid header %q", name)
		}
		f.Remove = append(f.Remove, strings.ToLower(name))
	}
	return f, nil
}

// headers converts the headers to set or add. If a name is repeated, the first entry wins.
func headers(in []gatewayv1.HTTPHeader) ([]nodecache.Header, error) {
	var out []nodecache.Header
	seen := map[string]bool{}
	for _, h := range in {
		name := strings.ToLower(string(h.Name))
		switch {
		case !isToken(name) || !isPrintable(h.Value):
			return nil, unsupported("invalid header %q: %q", h.Name, h.Value)
		case !seen[name]:
			seen[name] = true
			out = append(out, nodecache.Header{Name: name, Value: h.Value})
		}
	}
	return out, nil
}
