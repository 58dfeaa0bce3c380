package envoy

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// The headers of the CORS protocol (Fetch Standard, section 3.3).
const (
	originHeader           = "origin"
	requestMethodHeader    = "access-control-request-method"
	requestHeadersHeader   = "access-control-request-headers"
	allowOriginHeader      = "access-control-allow-origin"
	allowCredentialsHeader = "access-control-allow-credentials"
	allowMethodsHeader     = "access-control-allow-methods"
	allowHeadersHeader     = "access-control-allow-headers"
	exposeHeadersHeader    = "access-control-expose-headers"
	maxAgeHeader           = "access-control-max-age"
)

// corsOf returns a rule's CORS filter, or nil.
func corsOf(rule *nodecache.RouteRule) *nodecache.CORS {
	for _, f := range rule.Filters {
		if f.CORS != nil {
			return f.CORS
		}
	}
	return nil
}

// CORS is implemented with routes rather than a listener filter, because listener bytes must not change:
//
//   - Preflight requests get a direct response, with the CORS headers if the origin is allowed.
//   - Responses to allowed origins get the CORS response headers.
//   - Those headers are stripped from all other responses, even if the backend sets them.

// preflightRoutes returns the routes that respond to preflight requests for a match. A preflight is an OPTIONS request
// that names the intended method. verb is the match's method, or empty for any.
func preflightRoutes(c *nodecache.CORS, verb string, match *routev3.RouteMatch) []*routev3.Route {
	match = proto.CloneOf(match)
	match.Headers = slices.DeleteFunc(match.Headers, func(h *routev3.HeaderMatcher) bool { return h.GetName() == ":method" })
	match.Headers = append(match.Headers, headerMatcher(":method", matchValue(http.MethodOptions, nodecache.MatchExact)))
	if verb == "" || verb == http.MethodOptions {
		match.Headers = append(match.Headers, present(requestMethodHeader))
	} else {
		match.Headers = append(match.Headers, headerMatcher(requestMethodHeader, matchValue(verb, nodecache.MatchExact)))
	}
	respond := func(origin []*routev3.HeaderMatcher, headers []*corev3.HeaderValueOption) *routev3.Route {
		m := proto.CloneOf(match)
		m.Headers = append(m.Headers, origin...)
		return &routev3.Route{
			Match: m, ResponseHeadersToAdd: headers,
			Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: http.StatusNoContent}},
		}
	}
	var out []*routev3.Route
	for _, origins := range routetable.GroupOrigins(c.Origins) {
		out = append(out, respond(groupMatchers(origins), preflightHeaders(c)))
	}
	return append(out, respond([]*routev3.HeaderMatcher{present(originHeader)}, nil))
}

// withAllowedOrigins prepends a copy of each route for every group of allowed origins.
func withAllowedOrigins(c *nodecache.CORS, routes []*routev3.Route) []*routev3.Route {
	var out []*routev3.Route
	for _, r := range routes {
		// Envoy removes headers before it adds others.
		r.ResponseHeadersToRemove = append(slices.Clone(r.ResponseHeadersToRemove), allowOriginHeader, allowCredentialsHeader, exposeHeadersHeader)
		for _, origins := range routetable.GroupOrigins(c.Origins) {
			allowed := proto.CloneOf(r)
			allowed.Match.Headers = append(allowed.Match.Headers, groupMatchers(origins)...)
			allowed.ResponseHeadersToAdd = append(allowed.ResponseHeadersToAdd, responseHeaders(c)...)
			out = append(out, allowed)
		}
	}
	return append(out, routes...)
}

func present(name string) *routev3.HeaderMatcher {
	return &routev3.HeaderMatcher{Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true}}
}

// groupMatchers matches one result of [routetable.GroupOrigins].
func groupMatchers(origins []string) []*routev3.HeaderMatcher {
	if len(origins) == 1 {
		return originMatchers(origins[0])
	}
	quoted := make([]string, len(origins))
	for i, origin := range origins {
		quoted[i] = regexp.QuoteMeta(origin)
	}
	return []*routev3.HeaderMatcher{headerMatcher(originHeader, matchValue(strings.Join(quoted, "|"), nodecache.MatchRegex))}
}

// originMatchers matches a Gateway API origin: "*" or SCHEME://HOST[:PORT], where HOST may start with a wildcard for
// any number of labels. The host is matched as a suffix, so it does not count toward the regular expression size limit.
func originMatchers(origin string) []*routev3.HeaderMatcher {
	scheme, host, isWildcard := strings.Cut(origin, "*")
	switch {
	case origin == "*":
		return []*routev3.HeaderMatcher{present(originHeader)}
	case !isWildcard:
		return []*routev3.HeaderMatcher{headerMatcher(originHeader, matchValue(origin, nodecache.MatchExact))}
	}
	port := ""
	if i := strings.LastIndexByte(host, ':'); i >= 0 {
		port = host[i:]
	}
	ms := []*routev3.HeaderMatcher{headerMatcher(originHeader, matchValue(regexp.QuoteMeta(scheme)+"[^:/]+"+port, nodecache.MatchRegex))}
	if host != "" {
		ms = append(ms, headerMatcher(originHeader, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Suffix{Suffix: host}}))
	}
	return ms
}

// preflightHeaders returns the headers of a successful preflight response.
func preflightHeaders(c *nodecache.CORS) []*corev3.HeaderValueOption {
	return append(responseHeaders(c),
		corsHeader(allowMethodsHeader, listOrRequested(c.Methods, requestMethodHeader)),
		corsHeader(allowHeadersHeader, listOrRequested(c.Headers, requestHeadersHeader)),
		corsHeader(maxAgeHeader, strconv.Itoa(int(c.MaxAge.Seconds()))),
	)
}

// responseHeaders returns the headers that let an allowed origin read a response.
func responseHeaders(c *nodecache.CORS) []*corev3.HeaderValueOption {
	exposed := literalList(c.ExposedHeaders)
	if exposed == "*" && c.Credentials {
		exposed = "" // with credentials, browsers treat * as a literal header name
	}
	return append(originHeaders(c), corsHeader(exposeHeadersHeader, exposed))
}

func originHeaders(c *nodecache.CORS) []*corev3.HeaderValueOption {
	vary := corsHeader("vary", "Origin")
	vary.AppendAction = corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD
	out := []*corev3.HeaderValueOption{corsHeader(allowOriginHeader, "%REQ("+originHeader+")%"), vary}
	if c.Credentials {
		out = append(out, corsHeader(allowCredentialsHeader, "true"))
	}
	return out
}

// corsHeader sets a header. Envoy omits headers with an empty value.
func corsHeader(name, value string) *corev3.HeaderValueOption {
	return &corev3.HeaderValueOption{
		Header: &corev3.HeaderValue{Key: name, Value: value}, AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
	}
}

// listOrRequested returns the names as a header value. For "*", it echoes the given request header.
func listOrRequested(names []string, requested string) string {
	if slices.Contains(names, "*") {
		return "%REQ(" + requested + ")%"
	}
	return literalList(names)
}

// literalList joins names and escapes Envoy's command operators.
func literalList(names []string) string {
	return strings.ReplaceAll(strings.Join(names, ", "), "%", "%%")
}
