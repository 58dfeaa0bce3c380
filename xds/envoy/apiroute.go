package envoy

import (
	"slices"
	"strings"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// APIRoutes returns an entry's routes for proxyless gRPC clients, or none if the entry cannot match a gRPC call. A
// client rejects the whole listener over one unsupported field, so the routes use only what all gRPC clients support:
// matches and weighted clusters (gRFC A28), timeouts (gRFC A31) and what [SetAPIPolicies] adds from policyOf. [APIGaps]
// lists what is omitted.
func APIRoutes(e routetable.Entry, shares []Share, policyOf func(cluster string) *nodecache.Policy) []*routev3.Route {
	rule := e.RouteRule()
	if _, fails := APIGaps(rule); fails {
		shares = nil
	}
	// CORS is omitted, because browsers do not call gRPC servers directly. Errors are reported when the sidecar route
	// table is compiled.
	envoyRoutes, _ := entryRoutes(e, Targets{Shares: shares}, nil)
	var routes []*routev3.Route
	for _, r := range envoyRoutes {
		if match := apiMatch(r.GetMatch()); match != nil {
			route := &routev3.Route{Name: r.GetName(), Match: match, Action: apiAction(r)}
			SetAPIPolicies(route, policyOf)
			applyAPIRetries(route.GetRoute(), rule.Retry)
			routes = append(routes, route)
		}
	}
	return routes
}

// APIClusters returns the clusters that the routes name, except for those that never have endpoints.
func APIClusters(routes ...*routev3.Route) []string {
	var names []string
	for _, r := range routes {
		names = append(names, r.GetRoute().GetCluster())
		for _, c := range r.GetRoute().GetWeightedClusters().GetClusters() {
			names = append(names, c.GetName())
		}
	}
	return slices.DeleteFunc(names, func(name string) bool {
		return name == "" || clustername.Parse(name).Kind == clustername.NoEndpoints
	})
}

// UnweightedClusters returns the clusters of an entry's backends with weight 0. hasPort reports whether a Service has a
// port.
func UnweightedClusters(e routetable.Entry, hasPort func(nodecache.Name, uint16) bool) []string {
	var names []string
	for _, b := range e.RouteRule().Backends {
		if b.Weight == 0 && b.Refused == "" && e.RouteRule().Refused == "" && hasPort(b.Service, b.Port) {
			names = append(names, BackendOf(e.Route.Kind, e.RouteMatch(), b).String())
		}
	}
	return names
}

// StandbyRoutes returns routes that match no call, but make a client load the clusters. grpc-go applies new routes just
// before their clusters, and in between fails the calls to a cluster that the previous routes did not name.
func StandbyRoutes(clusters []string) []*routev3.Route {
	routes := make([]*routev3.Route, len(clusters))
	for i, cluster := range clusters {
		routes[i] = APIRoute("/", cluster)
		routes[i].Match.PathSpecifier = &routev3.RouteMatch_Path{Path: "/"} // a call's path is /service/method
	}
	return routes
}

// TakesAllCalls reports whether the route matches every gRPC call.
func TakesAllCalls(r *routev3.Route) bool {
	return r.GetMatch().GetPrefix() == "/" && len(r.GetMatch().GetHeaders()) == 0
}

// UnservedRoute returns a route that fails all calls. The reason is embedded in the cluster name, which gRPC shows in
// its error.
func UnservedRoute(reason string) *routev3.Route { return APIRoute("/", unservedCluster(reason)) }

func unservedCluster(reason string) string {
	return clustername.ForNoEndpoints(reason).Name
}

// apiMatch translates a match for gRPC clients. It returns nil if no gRPC call can match, given that every call is a
// POST to /service/method without a query.
func apiMatch(m *routev3.RouteMatch) *routev3.RouteMatch {
	if len(m.GetQueryParameters()) > 0 {
		return nil
	}
	out := &routev3.RouteMatch{PathSpecifier: m.GetPathSpecifier()}
	switch p := m.GetPathSpecifier().(type) {
	case *routev3.RouteMatch_PathSeparatedPrefix: // not supported by gRPC
		switch strings.Count(p.PathSeparatedPrefix, "/") {
		case 1:
			out.PathSpecifier = &routev3.RouteMatch_Prefix{Prefix: p.PathSeparatedPrefix + "/"}
		case 2:
			out.PathSpecifier = &routev3.RouteMatch_Path{Path: p.PathSeparatedPrefix}
		default:
			return nil
		}
	case *routev3.RouteMatch_SafeRegex:
		out.PathSpecifier = &routev3.RouteMatch_SafeRegex{SafeRegex: group(p.SafeRegex)}
	}
	for _, h := range m.GetHeaders() {
		value := h.GetStringMatch()
		if h.GetName() == ":method" {
			if value.GetExact() != "POST" {
				return nil
			}
			continue
		}
		if IsHiddenFromAPIRoutes(h.GetName()) {
			return nil
		}
		// Clients compare lowercase header names. Older C-core clients do not support string_match.
		header := &routev3.HeaderMatcher{Name: strings.ToLower(h.GetName())}
		if re := value.GetSafeRegex(); re != nil {
			header.HeaderMatchSpecifier = &routev3.HeaderMatcher_SafeRegexMatch{SafeRegexMatch: group(re)} //nolint:staticcheck // see above
		} else {
			header.HeaderMatchSpecifier = &routev3.HeaderMatcher_ExactMatch{ExactMatch: value.GetExact()} //nolint:staticcheck // see above
		}
		out.Headers = append(out.Headers, header)
	}
	return out
}

// IsHiddenFromAPIRoutes reports whether a proxyless client's routes never match a header. Libraries match before the
// transport adds its headers, and ignore binary metadata (gRFC A28).
func IsHiddenFromAPIRoutes(header string) bool {
	header = strings.ToLower(header)
	return header == "host" || strings.HasSuffix(header, "-bin")
}

// group wraps an expression in a group, because grpc-js surrounds it with ^ and $.
func group(re *matcherv3.RegexMatcher) *matcherv3.RegexMatcher {
	return &matcherv3.RegexMatcher{Regex: "(?:" + routetable.ForGRPC(re.GetRegex()) + ")"}
}

// apiAction translates a route's action. Redirects and direct responses are not supported and make calls fail.
func apiAction(r *routev3.Route) *routev3.Route_Route {
	unserved := unservedCluster(r.GetName())
	a, out := r.GetRoute(), APIRoute("/", unserved).GetRoute()
	if a == nil {
		return &routev3.Route_Route{Route: out}
	}
	if limit := shorter(a.GetTimeout().AsDuration(), a.GetRetryPolicy().GetPerTryTimeout().AsDuration()); limit > 0 {
		out.MaxStreamDuration = &routev3.RouteAction_MaxStreamDuration{MaxStreamDuration: duration(limit)}
	}
	if a.GetWeightedClusters() == nil {
		out.ClusterSpecifier = &routev3.RouteAction_Cluster{Cluster: a.GetCluster()}
		return &routev3.Route_Route{Route: out}
	}
	// Merge duplicate clusters, because some clients keep only one weight per name.
	weighted, byName := &routev3.WeightedCluster{}, map[string]*routev3.WeightedCluster_ClusterWeight{}
	var total uint32
	for _, c := range a.GetWeightedClusters().GetClusters() {
		total += c.GetWeight().GetValue()
		name := c.GetName()
		if name == unresolvedCluster {
			name = unserved
		}
		if same := byName[name]; same != nil {
			same.Weight = number(same.GetWeight().GetValue() + c.GetWeight().GetValue())
			continue
		}
		byName[name] = &routev3.WeightedCluster_ClusterWeight{Name: name, Weight: number(c.GetWeight().GetValue())}
		weighted.Clusters = append(weighted.Clusters, byName[name])
	}
	weighted.TotalWeight = number(total) //nolint:staticcheck // grpc-js-xds 1.14.0 and older libraries assume 100
	out.ClusterSpecifier = &routev3.RouteAction_WeightedClusters{WeightedClusters: weighted}
	return &routev3.Route_Route{Route: out}
}

// shorter returns the shorter of two durations, where 0 means unlimited.
func shorter(a, b time.Duration) time.Duration {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// APIGaps lists the features of a rule that proxyless gRPC clients do not support. fails is set if the rule's calls
// fail as a result: a request must not reach the server unchanged if its rule changes it.
func APIGaps(rule *nodecache.RouteRule) (gaps []string, fails bool) {
	filters := rule.Filters
	for _, b := range rule.Backends {
		filters = append(filters[:len(filters):len(filters)], b.Filters...)
	}
	seen := map[string]bool{}
	add := func(gap string) {
		if !seen[gap] {
			seen[gap] = true
			gaps = append(gaps, gap)
		}
	}
	for _, f := range filters {
		switch {
		case f.Type == nodecache.FilterRedirect:
			add("a redirect")
			fails = true
		case f.Type == nodecache.FilterRewrite && f.PathOp != nodecache.PathKeep:
			add("a path rewrite")
			fails = true
		case f.Type == nodecache.FilterRewrite:
			add("a hostname rewrite")
			fails = true
		case f.Type == nodecache.FilterRequestHeaders:
			add("request header modification")
			fails = true
		case f.Type == nodecache.FilterResponseHeaders:
			add("response header modification")
		case f.Type != nodecache.FilterCORS:
			add("a filter")
		}
	}
	if len(rule.Mirrors) > 0 {
		add("request mirroring")
	}
	if rule.Session != nil {
		add("session persistence")
	}
	if rule.Retry != nil && rule.Retry.Attempts > 0 {
		add("retries after a timeout, a reset or a status code without a gRPC equivalent")
	}
	return gaps, fails
}
