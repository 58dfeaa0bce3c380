package envoy

import (
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/router/cluster_specifiers/lua/v3"

	"github.com/fingerpost/fingerpost/xds/model"
)

// tableBuilder collects the virtual hosts of an outbound route table, and the Lua code that their routes share.
type tableBuilder struct {
	model.Table
	out *routev3.RouteConfiguration
	// hasReentry is set if a call can wait for its destination, and then pass through the table a second time.
	hasReentry bool
}

// addHost adds the virtual host of a destination. It does not modify the routes.
func (b *tableBuilder) addHost(d *model.Destination, domains []string, routes []*routev3.Route) *routev3.VirtualHost {
	takesSecondPass := d.Rules == model.Loaded || len(d.MemberOf) > 0
	if b.hasReentry && !takesSecondPass {
		routes = slices.Concat([]*routev3.Route{reentryGuard()}, routes)
	}
	host := VirtualHost(d.Name, domains, routes)
	if b.hasReentry && takesSecondPass && d.HidesTrace {
		restoreTrace(host)
	}
	b.out.VirtualHosts = append(b.out.VirtualHosts, host)
	return host
}

// finish returns the table, without the headers of calls that pass through it twice.
func (b *tableBuilder) finish() *routev3.RouteConfiguration {
	if !b.hasReentry {
		return b.out
	}
	b.out.RequestHeadersToRemove = append(b.out.RequestHeadersToRemove, reentryHeader)
	if slices.ContainsFunc(b.Destinations, func(d model.Destination) bool { return d.HidesTrace }) {
		b.out.RequestHeadersToRemove = append(b.out.RequestHeadersToRemove, savedTraceHeader)
	}
	return b.out
}

// sharedLuaRoute returns a catch-all route whose cluster is computed by Lua code. All routes with the same plugin name
// share one copy of the code, because each copy would be another interpreter.
func (b *tableBuilder) sharedLuaRoute(name, plugin, code string) *routev3.Route {
	hasName := func(p *routev3.ClusterSpecifierPlugin) bool { return p.GetExtension().GetName() == plugin }
	if !slices.ContainsFunc(b.out.ClusterSpecifierPlugins, hasName) {
		b.out.ClusterSpecifierPlugins = append(b.out.ClusterSpecifierPlugins, luaPlugin(plugin, code))
	}
	r := catchAllRoute(name)
	r.GetRoute().ClusterSpecifier = &routev3.RouteAction_ClusterSpecifierPlugin{ClusterSpecifierPlugin: plugin}
	return r
}

// defaultRoute returns the catch-all route with the table's main Lua code. The routes of hedged methods refer to that
// code by the name [LuaClusterSpecifier].
func (b *tableBuilder) defaultRoute(name, code string) *routev3.Route {
	if slices.ContainsFunc(b.Destinations, usesDefaultRoute) {
		return b.sharedLuaRoute(name, LuaClusterSpecifier, code)
	}
	return luaRoute(name, code)
}

// usesDefaultRoute reports whether a destination's calls go to its own cluster for their gRPC service.
func usesDefaultRoute(d model.Destination) bool {
	return d.Rules == model.NoRules && len(d.MemberOf) == 0
}

// luaRoute returns a catch-all route whose cluster is computed by its own copy of the Lua code.
func luaRoute(name, code string) *routev3.Route {
	r := catchAllRoute(name)
	r.GetRoute().ClusterSpecifier = &routev3.RouteAction_InlineClusterSpecifierPlugin{
		InlineClusterSpecifierPlugin: luaPlugin(LuaClusterSpecifier, code),
	}
	return r
}

func luaPlugin(name, code string) *routev3.ClusterSpecifierPlugin {
	return &routev3.ClusterSpecifierPlugin{Extension: &corev3.TypedExtensionConfig{
		Name:        name,
		TypedConfig: pack(&luav3.LuaConfig{SourceCode: inline(code), DefaultCluster: UnknownCluster}),
	}}
}

// catchAllRoute returns a route with the default timeouts and retries, and no cluster.
func catchAllRoute(name string) *routev3.Route {
	return &routev3.Route{
		Name:   name,
		Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
		Action: &routev3.Route_Route{Route: defaultAction()},
	}
}
