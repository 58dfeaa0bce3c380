package envoy

import (
	_ "embed"
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/router/cluster_specifiers/lua/v3"
	"google.golang.org/protobuf/types/known/anypb"
)

// The names of Envoy's extensions for routes.
const (
	LuaClusterSpecifier = "envoy.router.cluster_specifier_plugin.lua"
	PreviousHosts       = "envoy.retry_host_predicates.previous_hosts"
	PreviousPriorities  = "envoy.retry_priorities.previous_priorities"
)

// DefaultRoute is the name of the catch-all route. It computes the cluster from the call's authority and gRPC service.
const DefaultRoute = "by-name"

// DefaultClusterDomain is the default cluster DNS domain.
const DefaultClusterDomain = "cluster.local"

// routesCode is the Lua code that computes a call's cluster.
//
//go:embed routes.lua
var routesCode string

// cacheCode is appended to routesCode and caches its results.
//
//go:embed cache.lua
var cacheCode string

// RouteByName returns the [DefaultRoute] for clients in the namespace. mode is all, on-demand or asking. Results are
// cached only in on-demand mode, because in the others they depend on which clusters exist.
func RouteByName(clusterDomain, namespace, mode string) *routev3.Route {
	code := routeCode(clusterDomain, namespace, mode)
	if mode == "on-demand" {
		code += cacheCode
	}
	return luaRoute(DefaultRoute, code)
}

func routeCode(clusterDomain, namespace, mode string) string {
	luaPattern := strings.NewReplacer(".", "%.", "-", "%-")
	// Lua and Go quote a DNS label in the same way.
	return "NAMESPACE = " + strconv.Quote(namespace) + "\n" + "MODE = " + strconv.Quote(mode) + "\n" +
		strings.ReplaceAll(routesCode, luaPattern.Replace(DefaultClusterDomain), luaPattern.Replace(clusterDomain))
}

// RouteTable returns a sidecar's route table: virtual hosts for Services with routes, and the default route for all
// other calls.
func RouteTable(hosts []*routev3.VirtualHost, defaultRoute *routev3.Route) *routev3.RouteConfiguration {
	return &routev3.RouteConfiguration{
		Name: Egress,
		VirtualHosts: append(slices.Clip(hosts), &routev3.VirtualHost{
			Name:                   Egress,
			Domains:                []string{"*"},
			Routes:                 []*routev3.Route{defaultRoute},
			RequestBodyBufferLimit: bodyLimit(),
		}),
	}
}

var withoutOnDemand = map[string]*anypb.Any{OnDemandFilter: pack(&routev3.FilterConfig{Disabled: true})}

// WithoutOnDemand returns a copy of a [VirtualHost] with the on-demand filter disabled. Its backends must be preloaded. A
// call to a missing backend then fails as the route specifies.
func WithoutOnDemand(h *routev3.VirtualHost) *routev3.VirtualHost {
	h = VirtualHost(h.GetName(), h.GetDomains(), h.GetRoutes())
	h.TypedPerFilterConfig = withoutOnDemand
	return h
}

// luaRoute returns a catch-all route whose cluster is computed by the Lua code.
func luaRoute(name, code string) *routev3.Route {
	action := defaultAction()
	action.ClusterSpecifier = &routev3.RouteAction_InlineClusterSpecifierPlugin{
		InlineClusterSpecifierPlugin: &routev3.ClusterSpecifierPlugin{
			Extension: &corev3.TypedExtensionConfig{
				Name: LuaClusterSpecifier,
				TypedConfig: pack(&luav3.LuaConfig{
					SourceCode:     &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: code}},
					DefaultCluster: UnknownCluster,
				}),
			},
		},
	}
	return &routev3.Route{
		Name:   name,
		Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
		Action: &routev3.Route_Route{Route: action},
	}
}

// defaultAction returns a route action with the default timeouts and retries, and no cluster.
func defaultAction() *routev3.RouteAction {
	return &routev3.RouteAction{
		// A cluster is missing while the agent is unreachable, which is temporary. NOT_FOUND would reach the caller as
		// UNIMPLEMENTED, which is permanent.
		ClusterNotFoundResponseCode: routev3.RouteAction_SERVICE_UNAVAILABLE,
		Timeout:                     duration(0), // Envoy's default of 15s would cut off streams
		IdleTimeout:                 duration(0),
		RetryPolicy:                 defaultRetryPolicy(),
	}
}

// VirtualHost returns the routes for calls to the authorities.
func VirtualHost(name string, authorities []string, routes []*routev3.Route) *routev3.VirtualHost {
	return &routev3.VirtualHost{Name: name, Domains: authorities, Routes: routes, RequestBodyBufferLimit: bodyLimit()}
}
