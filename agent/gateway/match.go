package gateway

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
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

// matchReader converts one match of a rule. A condition that cannot be evaluated is widened and refuses the rule, so
// that the calls it was meant for fail. A condition that no call can meet only makes the match impossible.
type matchReader struct {
	nodecache.RouteMatch
	rule  *nodecache.RouteRule
	index int
}

// anything is the expression that replaces a condition of an unknown type.
const anything = ".*"

func (r *matchReader) readHTTP(in *gatewayv1.HTTPRouteMatch) {
	path := ptr.Deref(in.Path, gatewayv1.HTTPPathMatch{})
	r.readPath(ptr.Deref(path.Type, gatewayv1.PathMatchPathPrefix), ptr.Deref(path.Value, "/"))
	if v := ptr.Deref(in.Method, ""); slices.Contains(httpMethods, v) {
		r.Verb = string(v)
	} else if v != "" {
		refuse(r.rule, unsupported("unsupported method %q", v))
		if isToken(string(v)) {
			r.Verb = strings.ToUpper(string(v))
		}
	}
	for _, h := range in.Headers {
		r.readHeader(string(ptr.Deref(h.Type, gatewayv1.HeaderMatchExact)), string(h.Name), h.Value)
	}
	for _, q := range in.QueryParams {
		r.readValue(&r.Query, "query parameter", string(ptr.Deref(q.Type, gatewayv1.QueryParamMatchExact)), string(q.Name), q.Value)
	}
}

func (r *matchReader) readGRPC(in *gatewayv1.GRPCRouteMatch) {
	method := ptr.Deref(in.Method, gatewayv1.GRPCMethodMatch{})
	r.Service, r.Method = ptr.Deref(method.Service, ""), ptr.Deref(method.Method, "")
	r.MethodType = r.readType(string(ptr.Deref(method.Type, gatewayv1.GRPCMethodMatchExact)), &r.Service, &r.Method)
	if r.MethodType == nodecache.MatchExact {
		if r.Service != "" && !grpcService.MatchString(r.Service) || r.Method != "" && !grpcMethod.MatchString(r.Method) {
			r.setImpossible("invalid gRPC method %q or service %q", r.Method, r.Service)
		}
		r.Service = strings.TrimPrefix(r.Service, ".") // a fully qualified protobuf name has a dot, but a path does not
	}
	for _, h := range in.Headers {
		r.readHeader(string(ptr.Deref(h.Type, gatewayv1.GRPCHeaderMatchExact)), string(h.Name), h.Value)
	}
}

// finish checks the regular expressions, and adds the match to the rule.
func (r *matchReader) finish() {
	if _, err := routetable.Normalize(&r.RouteMatch); err != nil {
		refuse(r.rule, fmt.Errorf("match %d: %w", r.index, err))
	}
	r.rule.Matches = append(r.rule.Matches, r.RouteMatch)
}

func (r *matchReader) setImpossible(format string, args ...any) {
	r.Impossible = true
	ignore(r.rule, fmt.Sprintf("match %d", r.index), format, args...)
}

// readPath converts a path match. A prefix matches whole path segments, so a trailing slash is ignored.
func (r *matchReader) readPath(kind gatewayv1.PathMatchType, value string) {
	switch kind {
	case gatewayv1.PathMatchExact:
		r.Path, r.PathType = value, nodecache.MatchExact
	case gatewayv1.PathMatchPathPrefix:
		r.Path, r.PathType = cmp.Or(strings.TrimRight(value, "/"), "/"), nodecache.MatchPrefix
	case gatewayv1.PathMatchRegularExpression:
		r.Path, r.PathType = value, nodecache.MatchRegex
		return
	default:
		r.Path, r.PathType = anything, nodecache.MatchRegex
		refuse(r.rule, unsupported("unsupported path type %q", kind))
		return
	}
	if !strings.HasPrefix(r.Path, "/") || !isPrintable(r.Path) || strings.ContainsAny(r.Path, "?#") {
		r.setImpossible("invalid path %q", value)
	}
}

// readType converts an Exact or RegularExpression match type. For any other type, it widens the values that are set.
func (r *matchReader) readType(kind string, values ...*string) nodecache.MatchType {
	switch kind {
	case string(gatewayv1.HeaderMatchExact):
		return nodecache.MatchExact
	case string(gatewayv1.HeaderMatchRegularExpression):
		return nodecache.MatchRegex
	}
	refuse(r.rule, unsupported("unsupported match type %q", kind))
	for _, v := range values {
		if *v != "" {
			*v = anything
		}
	}
	return nodecache.MatchRegex
}

// readHeader adds a header match. Header names are case-insensitive.
func (r *matchReader) readHeader(kind, name, value string) {
	r.readValue(&r.Headers, "header", kind, strings.ToLower(name), value)
}

// readValue adds a match to the list. If a name is repeated, the first match wins.
func (r *matchReader) readValue(to *[]nodecache.ValueMatch, what, kind, name, value string) {
	if slices.ContainsFunc(*to, func(m nodecache.ValueMatch) bool { return m.Name == name }) {
		return
	}
	t := r.readType(kind, &value)
	switch {
	case strings.HasPrefix(name, ":"): // a pseudo-header, which calls do have
		refuse(r.rule, unsupported("invalid %s %q", what, name))
	case !isToken(name):
		r.setImpossible("invalid %s %q", what, name)
	case t == nodecache.MatchExact && !isPrintable(value):
		r.setImpossible("%s %s has the invalid value %q", what, name, value)
	default:
		*to = append(*to, nodecache.ValueMatch{Name: name, Value: value, Type: t})
	}
}

// isPrintable reports whether s is free of CR, LF and NUL.
func isPrintable(s string) bool { return !strings.ContainsAny(s, "\r\n\x00") }
