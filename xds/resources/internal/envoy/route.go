package envoy

import (
	_ "embed"
	"slices"
	"strconv"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	previousv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/host/previous_hosts/v3"
	prioritiesv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/priority/previous_priorities/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/router/cluster_specifiers/lua/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// The names of Envoy's extensions for routes.
const (
	LuaClusterSpecifier = "envoy.router.cluster_specifier_plugin.lua"
	PreviousHosts       = "envoy.retry_host_predicates.previous_hosts"
	PreviousPriorities  = "envoy.retry_priorities.previous_priorities"
)

// DefaultRoute is the name of the last route, which takes every call that no other route takes. Its
// cluster is computed from the call's authority and gRPC service.
const DefaultRoute = "by-name"

// DefaultClusterDomain is the usual DNS domain of a cluster.
const DefaultClusterDomain = "cluster.local"

// The code that computes the cluster of a call, for bootstrap version 1 and for later ones.
var (
	//go:embed routes-v1.lua
	routesV1 string
	//go:embed routes-v2.lua
	routesV2 string
)

// cacheCode follows routesV2, and caches its results.
//
//go:embed cache.lua
var cacheCode string

// DefaultRouteV1 returns the default route of bootstrap version 1 for clients of the namespace.
func DefaultRouteV1(namespace string) *routev3.Route {
	return luaRoute(DefaultRoute, "NAMESPACE = "+strconv.Quote(namespace)+"\n"+routesV1)
}

// DefaultRouteV2 returns the default route of bootstrap version 2. mode is all, on-demand or asking.
func DefaultRouteV2(clusterDomain, namespace, mode string) *routev3.Route {
	return luaRoute(DefaultRoute, routeCode(clusterDomain, namespace, mode))
}

// DefaultRouteV3 is [DefaultRouteV2] with a cache in the mode on-demand. In other modes the cluster of a call depends
// on which clusters exist.
func DefaultRouteV3(clusterDomain, namespace, mode string) *routev3.Route {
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
		strings.ReplaceAll(routesV2, luaPattern.Replace(DefaultClusterDomain), luaPattern.Replace(clusterDomain))
}

// RouteTable returns the routes of a sidecar: the virtual hosts of Services that have routes, and
// the default route for all other calls.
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

// WithoutOnDemand returns the virtual hosts for clients that fetch clusters on demand. These
// clients have the clusters of routes from the start: a call to a missing one fails as the route
// says.
func WithoutOnDemand(hosts []*routev3.VirtualHost) []*routev3.VirtualHost {
	out := make([]*routev3.VirtualHost, len(hosts))
	for i, h := range hosts {
		out[i] = &routev3.VirtualHost{
			Name: h.Name, Domains: h.Domains, Routes: h.Routes, RequestBodyBufferLimit: h.RequestBodyBufferLimit,
			TypedPerFilterConfig: map[string]*anypb.Any{OnDemandFilter: pack(&routev3.FilterConfig{Disabled: true})},
		}
	}
	return out
}

// bodyLimit is how much of a call's messages is kept in case the call has to be repeated. Envoy's
// default is 16 MiB for each call until its answer begins.
func bodyLimit() *wrapperspb.UInt64Value { return wrapperspb.UInt64(64 << 10) }

// luaRoute returns a route for all calls, whose cluster the code computes.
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

// defaultAction returns an action without a cluster, with the timeouts and retries of calls for
// which no route sets any.
func defaultAction() *routev3.RouteAction {
	return &routev3.RouteAction{
		// A cluster is missing while the agent could not be asked, which passes. NOT_FOUND would
		// reach the caller as UNIMPLEMENTED, which is permanent.
		ClusterNotFoundResponseCode: routev3.RouteAction_SERVICE_UNAVAILABLE,
		Timeout:                     duration(0), // Envoy's default of 15 s would cut streams
		IdleTimeout:                 duration(0),
		MaxStreamDuration:           callersDeadline(),
		RetryPolicy:                 defaultRetryPolicy(),
	}
}

// defaultRetryPolicy repeats only calls that no server can have begun. It never repeats a call for
// its status: UNAVAILABLE may come after the work was done.
func defaultRetryPolicy() *routev3.RetryPolicy {
	return &routev3.RetryPolicy{
		RetryOn: "connect-failure,refused-stream,reset-before-request",
		// In pairs: two endpoints, twice the last resort, and all of it again. kube-proxy needs up to a second
		// until it knows that a pod has ended, and connects to it meanwhile.
		NumRetries: number(7),
		RetryHostPredicate: []*routev3.RetryPolicy_RetryHostPredicate{{
			Name: PreviousHosts,
			ConfigType: &routev3.RetryPolicy_RetryHostPredicate_TypedConfig{
				TypedConfig: pack(&previousv3.PreviousHostsPredicate{}),
			},
		}},
		HostSelectionRetryMaxAttempts: 3,
		// The last resort is tried after two endpoints.
		RetryPriority: &routev3.RetryPolicy_RetryPriority{
			Name: PreviousPriorities,
			ConfigType: &routev3.RetryPolicy_RetryPriority_TypedConfig{
				TypedConfig: pack(&prioritiesv3.PreviousPrioritiesConfig{UpdateFrequency: 2}),
			},
		},
		RetryBackOff: &routev3.RetryPolicy_RetryBackOff{
			BaseInterval: duration(25 * time.Millisecond),
			MaxInterval:  duration(250 * time.Millisecond),
		},
	}
}

// VirtualHost returns the routes for calls to the authorities.
func VirtualHost(name string, authorities []string, routes []*routev3.Route) *routev3.VirtualHost {
	return &routev3.VirtualHost{Name: name, Domains: authorities, Routes: routes, RequestBodyBufferLimit: bodyLimit()}
}
