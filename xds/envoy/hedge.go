package envoy

import (
	"slices"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// Envoy hedges only by route, so each hedged method has a route in front of the one that its calls would otherwise
// take. These routes are in the virtual host of their destination, so that calls to other Services never evaluate them.

// hedgedRetries is the number of attempts that may follow the first. Envoy has one count for hedges and all other
// retries, and hedges every slow attempt until the count is used up. See also [samePriorityRoute].
const hedgedRetries = 2

// LoopbackAuthorities returns the domains of calls that are addressed only by gRPC service name.
func LoopbackAuthorities() []string {
	var domains []string
	for _, host := range []string{"127.0.0.1", "localhost", "[::1]"} {
		domains = append(domains, host, host+":*", host+".", host+".:*")
	}
	return domains
}

// HedgedRoutes returns the routes that hedge calls which the default route would handle. They are valid only in a
// [model.Destination] without rules.
func HedgedRoutes(h endpoints.Hedging) []*routev3.Route {
	var routes []*routev3.Route
	for _, method := range h.Methods {
		r := catchAllRoute(DefaultRoute)
		r.GetRoute().ClusterSpecifier = &routev3.RouteAction_ClusterSpecifierPlugin{ClusterSpecifierPlugin: LuaClusterSpecifier}
		if prefix, ok := strings.CutSuffix("/"+method, "*"); ok {
			r.Match.PathSpecifier = &routev3.RouteMatch_Prefix{Prefix: prefix}
		} else {
			r.Match.PathSpecifier = &routev3.RouteMatch_Path{Path: prefix}
		}
		routes = append(routes, hedge(r, h, method))
	}
	return routes
}

// AllowsHedging reports whether a rule's calls may be hedged. Its own retries and per-attempt timeout would change
// their meaning, a rewritten path is another method, and a session must stay on its pod.
func AllowsHedging(rule *nodecache.RouteRule) bool {
	return rule.Retry == nil && rule.BackendTimeout <= 0 && rule.Session == nil &&
		!slices.ContainsFunc(rule.Filters, func(f nodecache.RouteFilter) bool { return f.PathOp != nodecache.PathKeep })
}

// HedgedCopies returns the routes to put in front of a rule's route r to hedge its gRPC calls. It stops early and
// returns false if spend, which is called with the size of each route, does.
func HedgedCopies(r *routev3.Route, h endpoints.Hedging, spend func(bytes int) bool) ([]*routev3.Route, bool) {
	var routes []*routev3.Route
	for _, method := range h.Methods {
		path, isWildcard := strings.CutSuffix("/"+method, "*")
		if r.GetRoute() == nil || !mayMatch(r.GetMatch(), path, isWildcard) {
			continue
		}
		value := matchValue(path, nodecache.MatchExact)
		if isWildcard {
			value = matchPrefix(path)
		}
		c := proto.CloneOf(r)
		c.Match.Headers = append(c.Match.Headers,
			headerMatcher(":path", value), headerMatcher("content-type", matchPrefix("application/grpc")))
		delete(c.TypedPerFilterConfig, TranscoderFilter) // it is large, and gRPC calls do not need it
		if routes = append(routes, hedge(c, h, method)); !spend(proto.Size(c)) {
			return nil, false
		}
	}
	return routes, true
}

// mayMatch reports whether a match may accept the path, or a path with that prefix.
func mayMatch(m *routev3.RouteMatch, path string, isPrefix bool) bool {
	start := m.GetPath() + m.GetPrefix() + m.GetPathSeparatedPrefix() // at most one is set
	return strings.HasPrefix(path, start) || isPrefix && strings.HasPrefix(start, path)
}

func matchPrefix(prefix string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: prefix}}
}

// hedge modifies a route that matches one of h.Methods, and returns it.
func hedge(r *routev3.Route, h endpoints.Hedging, method string) *routev3.Route {
	if service, ok := strings.CutSuffix(method, "*"); ok {
		for _, stream := range h.Streams {
			if strings.HasPrefix(stream, service) {
				other := headerMatcher(":path", matchValue("/"+stream, nodecache.MatchExact))
				other.InvertMatch = true
				r.Match.Headers = append(r.Match.Headers, other)
			}
		}
	}
	a := r.GetRoute()
	a.HedgePolicy = &routev3.HedgePolicy{HedgeOnPerTryTimeout: true}
	a.RetryPolicy.PerTryTimeout = duration(h.Delay)
	a.RetryPolicy.RetryOn += ",reset,unavailable"
	a.RetryPolicy.NumRetries = number(hedgedRetries)
	a.RetryPolicy.RetryBackOff.BaseInterval = duration(time.Millisecond) // a hedge waits for the backoff too
	if h.ClusterRetries {
		// The router adds the conditions in these headers to the cluster's policy, and removes the headers. The count
		// must not be set in this way, because it would enable retries at placeholders that allow none.
		r.RequestHeadersToAdd = append(r.RequestHeadersToAdd,
			retryOnReset(),
			&corev3.HeaderValueOption{Header: &corev3.HeaderValue{Key: "x-envoy-retry-grpc-on", Value: "unavailable"}})
	}
	return r
}
