package envoy

import (
	_ "embed"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/xds/model"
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

// EgressTable returns the route table for calls to the sidecar's own port, which their authority routes. mode is all,
// on-demand or asking.
func EgressTable(t model.Table, mode string) *routev3.RouteConfiguration {
	isOnDemand := mode != "all"
	b := tableBuilder{Table: t, out: &routev3.RouteConfiguration{Name: Egress}, hasReentry: isOnDemand}
	b.out.TypedPerFilterConfig = scriptConfig(nil)
	code := routeCode(t.ClusterDomain, t.Namespace, mode)
	if mode == "on-demand" { // in the other modes, a result depends on which clusters exist
		code += cacheCode
	}
	byName := b.defaultRoute(DefaultRoute, code)
	for _, d := range t.Destinations {
		switch {
		case d.Rules == model.NoRules:
			b.addHost(&d, d.Authorities, append(slices.Clip(d.Routes), byName))
		case !isOnDemand:
			b.addHost(&d, d.Authorities, d.Routes)
		case d.Rules == model.Loaded:
			b.addHost(&d, d.Authorities, d.Routes).TypedPerFilterConfig = withoutOnDemand
		default: // the default route requests a cluster, which loads the rules
		}
	}
	b.addHost(&model.Destination{Name: Egress}, []string{"*"}, []*routev3.Route{byName})
	return b.finish()
}

func routeCode(clusterDomain, namespace, mode string) string {
	luaPattern := strings.NewReplacer(".", "%.", "-", "%-")
	code := strings.ReplaceAll(routesCode, luaPattern.Replace(DefaultClusterDomain), luaPattern.Replace(clusterDomain))
	return luaCode([]luaVariable{{"NAMESPACE", namespace}, {"MODE", mode}}, code)
}

// withoutOnDemand disables the on-demand filter for rules, whose backends arrive with them. A call to a missing backend
// then fails as the rule specifies.
var withoutOnDemand = map[string]*anypb.Any{OnDemandFilter: pack(&routev3.FilterConfig{Disabled: true})}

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
