package envoy

import (
	_ "embed"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

//go:embed headless.lua
var headlessCode string

// HeadlessHost is the virtual host of the pod addresses that belong to the same headless Services.
type HeadlessHost struct {
	Name    string
	Domains []string // from [RedirectDomain]
	Ports   []HeadlessPort
}

// HeadlessPort describes the calls that name a headless Service and arrive at one port of its pods.
type HeadlessPort struct {
	Service nodecache.Name
	PodPort uint16
	// Authority is the result of [ServiceAuthority].
	Authority string
	// IsBalanced is false after the Service has opted out. Calls then still succeed, but end their connection.
	IsBalanced bool
	// Rules are the routes of the Service port's Gateway API rules, and Hedged its [HedgedRoutes]. At most one is set.
	Rules, Hedged []*routev3.Route
}

// ServiceAuthority returns an expression for the authorities that name a Service for callers in a namespace, with any port.
func ServiceAuthority(clusterDomain, namespace string, service nodecache.Name) string {
	suffix := fmt.Sprintf(`(\.%s(\.svc(\.%s)?)?)`, regexp.QuoteMeta(service.Namespace), regexp.QuoteMeta(clusterDomain))
	if service.Namespace == namespace {
		suffix += "?"
	}
	return "(?i)" + regexp.QuoteMeta(service.Name) + suffix + `\.?(:[0-9]+)?`
}

// addHeadlessHosts adds virtual hosts to a table that ends with its catch-all host, whose routes take the calls that name
// no Service. code is the table's Lua code.
//
// Without a lease, the sidecar would miss new pods, and there is no ClusterIP to fall back to. Once a pod may be gone,
// calls therefore end their connection, and the kernel leaves the next one alone. An earlier GOAWAY would use up the
// client's lookup, of which gRPC allows one in 30 seconds. Rules stay in effect, as they do for a ClusterIP.
func addHeadlessHosts(table *routev3.RouteConfiguration, hosts []HeadlessHost, code string) {
	if len(hosts) == 0 {
		return
	}
	last := len(table.GetVirtualHosts()) - 1
	toPod := slices.Clone(table.GetVirtualHosts()[last].GetRoutes())
	// Unlike the route that it replaces, this one keeps a cluster without connections, which fails faster.
	toPod[0] = onlyForFallback(headlessRoute(table, code, "", true))
	toPod[0].Name = redirectRoute
	for i, h := range hosts {
		var routes []*routev3.Route
		for _, port := range h.Ports {
			routes = append(routes, port.routes(table, code)...)
		}
		table.VirtualHosts = slices.Insert(table.VirtualHosts, last+i, VirtualHost(h.Name, h.Domains, append(routes, toPod...)))
	}
}

// routes returns the routes of the calls that name the Service. It adds their Lua code to the table.
func (p *HeadlessPort) routes(table *routev3.RouteConfiguration, code string) []*routev3.Route {
	var routes []*routev3.Route
	if p.IsBalanced && len(p.Rules) > 0 {
		routes = p.ruleRoutes()
	} else {
		routes = p.defaultRoutes(table, code)
	}
	namesService := headerMatcher(":authority", matchValue(p.Authority, nodecache.MatchRegex))
	for _, r := range routes {
		if r.Match == nil { // it is encoded, and Envoy merges the two matches
			r.Match = &routev3.RouteMatch{}
		}
		r.Match.Headers = slices.Insert(r.Match.Headers, 0, namesService)
	}
	return routes
}

// ruleRoutes returns copies of the rules, as in a virtual host of [WithoutOnDemand]. A call that matches none must not go on
// to the dialed pod.
func (p *HeadlessPort) ruleRoutes() (routes []*routev3.Route) {
	for _, r := range p.Rules {
		r = proto.CloneOf(r)
		proto.Merge(r, &routev3.Route{TypedPerFilterConfig: withoutOnDemand})
		routes = append(routes, r)
	}
	return append(routes, &routev3.Route{
		Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
		Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: http.StatusNotFound}},
	})
}

// defaultRoutes returns the routes of a port without rules.
func (p *HeadlessPort) defaultRoutes(table *routev3.RouteConfiguration, code string) []*routev3.Route {
	clusters := clustername.ForAuthority(endpoints.CanonicalAuthority(p.Service, p.PodPort), "").Name
	usual := headlessRoute(table, code, clusters, false)
	if !p.IsBalanced {
		return []*routev3.Route{setClosing(usual, "always", "true")}
	}
	routes := []*routev3.Route{setClosing(onlyForFallback(headlessRoute(table, code, clusters, true)), "outage", clusters)}
	for _, hedged := range p.Hedged {
		hedged = proto.CloneOf(hedged)
		hedged.GetRoute().ClusterSpecifier = usual.GetRoute().GetClusterSpecifier()
		routes = append(routes, hedged)
	}
	return append(routes, usual)
}

// headlessRoute returns a catch-all route to the clusters whose names begin with a prefix, or to the dialed pod if that is
// empty. It adds the route's Lua code to the table, unless it is already there.
func headlessRoute(table *routev3.RouteConfiguration, code, clusters string, isFallback bool) *routev3.Route {
	name, service, originals := clusters+"headless", "nil", "nil, nil"
	if clusters != "" {
		service = strconv.Quote(clusters)
	}
	if isFallback {
		name, originals = name+"-fallback", fmt.Sprintf("%q, %q", clustername.Original, clustername.OriginalGRPC)
	}
	hasName := func(p *routev3.ClusterSpecifierPlugin) bool { return p.GetExtension().GetName() == name }
	if !slices.ContainsFunc(table.ClusterSpecifierPlugins, hasName) {
		source := fmt.Sprintf("local SERVICE, ORIGINAL, ORIGINAL_GRPC = %s, %s\n%s%s", service, originals, code, headlessCode)
		plugin := luaRoute(name, source).GetRoute().GetInlineClusterSpecifierPlugin()
		plugin.Extension.Name = name
		table.ClusterSpecifierPlugins = append(table.ClusterSpecifierPlugins, plugin)
	}
	r := sharedDefaultRoute()
	r.GetRoute().ClusterSpecifier = &routev3.RouteAction_ClusterSpecifierPlugin{ClusterSpecifierPlugin: name}
	return r
}
