package envoy

import (
	_ "embed"
	"fmt"
	"slices"

	mutationv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	earlyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
)

// RedirectHeader is the request header in which the redirect listener records the connection's redirect address. From
// bootstrap version 4, the value is the name of the destination's shared cluster. It never leaves the sidecar.
const RedirectHeader = "fingerpost-to"

const (
	redirectRoute = "by-address"
	// splitHost is the virtual host of the destinations whose pods serve different gRPC services.
	splitHost = "by-service"
)

// Lua code that computes the cluster of a redirected call, for bootstrap version 2 and for later versions.
var (
	//go:embed redirect-v2.lua
	redirectV2 string
	//go:embed redirect-v3.lua
	redirectV3 string
)

// redirectAffixes returns the text before and after the redirect address in [RedirectHeader].
func redirectAffixes(f bootstrapversion.Features) (prefix, suffix string) {
	if f.SharedClusters {
		return clustername.RedirectedPrefix, "/" + clustername.SharedService
	}
	return "", ""
}

// RedirectDomain returns the value of [RedirectHeader] for a redirect address.
func RedirectDomain(number string, f bootstrapversion.Features) string {
	prefix, suffix := redirectAffixes(f)
	return prefix + number + suffix
}

// setRedirectRoutes makes a connection manager route calls by their redirect address.
func setRedirectRoutes(m *hcmv3.HttpConnectionManager, series uint32, f bootstrapversion.Features) {
	// Always set the header from the socket address, overwriting any value from the application.
	m.EarlyHeaderMutationExtensions = []*corev3.TypedExtensionConfig{{
		Name: "envoy.http.early_header_mutation.header_mutation",
		TypedConfig: pack(&earlyv3.HeaderMutation{Mutations: []*mutationv3.HeaderMutation{
			overwriteHeader(RedirectHeader, RedirectDomain(redirectAddress, f)),
		}}),
	}}
	if f.SharedClusters { // otherwise the route table sets the status
		addDeadlineStatus(m)
	}
	if f.RoutesRedirected {
		m.GetRds().RouteConfigName = RedirectTableName(series, f)
		return
	}
	routes := redirectRoutes(Redirect, redirectV2, nil)
	action := routes.GetVirtualHosts()[0].GetRoutes()[0].GetRoute()
	action.RetryPolicy, action.MaxStreamDuration = redirectV2RetryPolicy(), callersDeadline()
	m.RouteSpecifier = &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: routes}
}

// RedirectTableName returns the name of the route table for a series of redirect addresses. It differs between
// bootstrap versions 3 and 4, because a sidecar has listeners of both while it drains after a rollback.
func RedirectTableName(series uint32, f bootstrapversion.Features) string {
	name := fmt.Sprintf("%s/%08x", Redirect, series)
	if f.SharedClusters {
		name += "/4"
	}
	return name
}

// RedirectHosts are the destinations that the catch-all host of a [RedirectTable] does not handle. Their domains come
// from [RedirectDomain].
type RedirectHosts struct {
	Routed []*routev3.VirtualHost
	Hedged []*routev3.VirtualHost // see [AddHedgedHosts]
	// Unloaded lists the domains whose rules the table lacks. Only a table with the ClusterIP fallback needs them.
	Unloaded []string
	// Split lists the domains that need a cluster per gRPC service, because their pods serve different services.
	Split []string
	// Kept lists the clusters that keep their calls without a lease; see [endpoints.Cluster.NeedsOwnEndpoints].
	Kept []string
	// Headless is ignored for bootstrap version 3.
	Headless []HeadlessHost
}

// RedirectTable returns the route table for redirected calls, for bootstrap version 3 or later. The table of version 3
// lacks [WithDeadlineStatus].
func RedirectTable(series uint32, f bootstrapversion.Features, hosts RedirectHosts) *routev3.RouteConfiguration {
	prefix, suffix := redirectAffixes(f)
	code := fmt.Sprintf("local FIRST, LAST = %d, %d\n%s", len(prefix)+1, -len(suffix)-1, redirectV3)
	withRules := hosts.Routed
	if len(hosts.Unloaded) > 0 {
		withRules = append(slices.Clip(withRules), unloadedHost(hosts.Unloaded))
	}
	table := redirectRoutes(RedirectTableName(series, f), code, withRules)
	table.VhostHeader = RedirectHeader
	rest := table.GetVirtualHosts()[len(withRules)]
	rest.RequestBodyBufferLimit = bodyLimit()
	byService := hosts.Hedged
	if f.SharedClusters && len(hosts.Split) > 0 {
		byService = append(slices.Clip(byService), VirtualHost(splitHost, hosts.Split, nil))
	}
	AddHedgedHosts(table, byService)
	if !f.SharedClusters {
		return table
	}
	rest.Routes = slices.Concat([]*routev3.Route{sharedRoute()}, rest.GetRoutes())
	addFallbackRoutes(table, len(withRules), code, hosts.Kept)
	addHeadlessHosts(table, hosts.Headless, code)
	addClosingCode(table)
	return withElapsedHeader(table)
}

// sharedRoute returns the route that sends gRPC calls to their destination's shared cluster, without Lua.
func sharedRoute() *routev3.Route {
	action := defaultAction()
	action.ClusterSpecifier = &routev3.RouteAction_ClusterHeader{ClusterHeader: RedirectHeader}
	return &routev3.Route{
		Name: redirectRoute,
		Match: &routev3.RouteMatch{
			PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"},
			Grpc:          &routev3.RouteMatch_GrpcRouteMatchOptions{},
		},
		Action: &routev3.Route_Route{Route: action},
	}
}

// redirectRoutes returns a route table with the given hosts, followed by a catch-all host that sends each call to its
// destination's cluster.
func redirectRoutes(name, code string, hosts []*routev3.VirtualHost) *routev3.RouteConfiguration {
	rest := &routev3.VirtualHost{
		Name:    Redirect,
		Domains: []string{"*"},
		Routes:  []*routev3.Route{luaRoute(redirectRoute, code)},
	}
	return &routev3.RouteConfiguration{
		Name:                   name,
		RequestHeadersToRemove: []string{RedirectHeader},
		VirtualHosts:           append(slices.Clip(hosts), rest),
	}
}
