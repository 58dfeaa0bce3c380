package envoy

import (
	_ "embed"
	"fmt"
	"net/http"
	"regexp"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/model"
)

// serviceAuthority returns an expression for the authorities that name a Service for callers in a namespace, with any port.
func serviceAuthority(clusterDomain, namespace string, service nodecache.Name) string {
	suffix := fmt.Sprintf(`(\.%s(\.svc(\.%s)?)?)`, regexp.QuoteMeta(service.Namespace), regexp.QuoteMeta(clusterDomain))
	if service.Namespace == namespace {
		suffix += "?"
	}
	return "(?i)" + regexp.QuoteMeta(service.Name) + suffix + `\.?(:[0-9]+)?`
}

// memberRoutes returns the routes for the pods of headless Services.
//
// Without a lease, the sidecar would miss new pods, and there is no ClusterIP to fall back to. Once a pod may be gone,
// calls therefore end their connection, and the kernel leaves the next one alone. An earlier GOAWAY would use up the
// client's lookup, of which gRPC allows one in 30 seconds. Rules stay in effect, as they do for a ClusterIP.
func (b *redirectTableBuilder) memberRoutes(d *model.Destination) []*routev3.Route {
	routes := b.dialedPodRoutes(d)
	for _, r := range routes {
		r.Match.PathSpecifier = &routev3.RouteMatch_Path{Path: HealthWatch}
	}
	for _, m := range d.MemberOf {
		routes = append(routes, b.serviceRoutes(&m)...)
	}
	return append(routes, b.dialedPodRoutes(d)...)
}

// HealthWatch is the method of gRPC's client-side health checking. Its result decides whether the client uses a connection,
// so it must describe the pod that the connection has dialed.
const HealthWatch = "/grpc.health.v1.Health/Watch"

// dialedPodRoutes returns the catch-all routes to the dialed pod.
func (b *redirectTableBuilder) dialedPodRoutes(d *model.Destination) (routes []*routev3.Route) {
	if d.WithoutAgent() == model.Original {
		// Unlike the fallback of other destinations, this one keeps a cluster without connections, which fails faster.
		routes = append(routes, onlyForFallback(b.memberRoute("", true)))
	}
	routes = append(routes, b.memberRoute("", false))
	isBalanced := slices.ContainsFunc(d.MemberOf, func(m model.Membership) bool { return m.IsBalanced })
	for _, r := range routes {
		r.Name = redirectRoute
		if !isBalanced { // the next connection is direct
			setClosing(r, "always", "true")
		}
	}
	return routes
}

// serviceRoutes returns the routes of the calls that name a headless Service.
func (b *redirectTableBuilder) serviceRoutes(m *model.Membership) []*routev3.Route {
	var routes []*routev3.Route
	switch {
	case !m.IsBalanced || m.Rules == model.NoRules:
		routes = b.balancedRoutes(m)
	case m.Rules == model.Loaded:
		routes = ruleRoutes(m.Routes)
	default:
		routes = []*routev3.Route{reentryGuard(), loadingRoute()}
	}
	authority := serviceAuthority(b.ClusterDomain, b.Namespace, m.Service)
	namesService := headerMatcher(":authority", matchValue(authority, nodecache.MatchRegex))
	for _, r := range routes {
		if r.Match == nil { // it is encoded, and Envoy merges the two matches
			r.Match = &routev3.RouteMatch{}
		}
		r.Match.Headers = slices.Insert(r.Match.Headers, 0, namesService)
	}
	return routes
}

// ruleRoutes returns copies of a Service's rules. A call that matches none must not go on to the dialed pod.
func ruleRoutes(rules []*routev3.Route) (routes []*routev3.Route) {
	for _, r := range rules {
		r = proto.CloneOf(r)
		proto.Merge(r, &routev3.Route{TypedPerFilterConfig: withoutOnDemand})
		routes = append(routes, r)
	}
	return append(routes, &routev3.Route{
		Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
		Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: http.StatusNotFound}},
	})
}

// balancedRoutes returns the routes to a Service's own clusters.
func (b *redirectTableBuilder) balancedRoutes(m *model.Membership) []*routev3.Route {
	clusters := clustername.ForAuthority(endpoints.CanonicalAuthority(m.Service, m.PodPort), "").Name
	usual := b.memberRoute(clusters, false)
	if !m.IsBalanced {
		return []*routev3.Route{setClosing(usual, "always", "true")}
	}
	routes := []*routev3.Route{setClosing(onlyForFallback(b.memberRoute(clusters, true)), "outage", clusters)}
	for _, hedged := range m.Routes {
		hedged = proto.CloneOf(hedged)
		hedged.GetRoute().ClusterSpecifier = usual.GetRoute().GetClusterSpecifier()
		routes = append(routes, hedged)
	}
	return append(routes, usual)
}

// memberRoute returns a catch-all route to the clusters whose names begin with a prefix, or to the dialed pod if that is
// empty.
func (b *redirectTableBuilder) memberRoute(clusters string, isFallback bool) *routev3.Route {
	plugin := clusters + "headless"
	var service, original, originalGRPC any
	if clusters != "" {
		service = clusters
	}
	if isFallback {
		plugin += "-fallback"
		original = clustername.Original
		originalGRPC = clustername.OriginalGRPC
	}
	variables := []luaVariable{
		{"SERVICE", service},
		{"MEMBER", clustername.MemberPrefix},
		{"ORIGINAL", original},
		{"ORIGINAL_GRPC", originalGRPC},
	}
	return b.sharedLuaRoute(DefaultRoute, plugin, luaCode(variables, b.code, headlessCode))
}
