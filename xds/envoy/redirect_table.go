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

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
)

// RedirectHeader is the request header in which the redirect listener records the connection's redirect address, as
// the name of the destination's shared cluster. It never leaves the sidecar.
const RedirectHeader = "fingerpost-to"

const (
	redirectRoute = "by-address"
	// splitHost is the virtual host of the destinations whose pods serve different gRPC services.
	splitHost = "by-service"
)

// redirectCode is the Lua code that computes the cluster of a redirected call.
//
//go:embed redirect.lua
var redirectCode string

// The text before and after the redirect address in [RedirectHeader].
const domainPrefix, domainSuffix = clustername.RedirectedPrefix, "/" + clustername.SharedService

// RedirectDomain returns the value of [RedirectHeader] for a redirect address.
func RedirectDomain(number string) string { return domainPrefix + number + domainSuffix }

// setRedirectRoutes makes a connection manager route calls by their redirect address.
func setRedirectRoutes(m *hcmv3.HttpConnectionManager, series uint32) {
	// Always set the header from the socket address, overwriting any value from the application.
	m.EarlyHeaderMutationExtensions = []*corev3.TypedExtensionConfig{{
		Name: "envoy.http.early_header_mutation.header_mutation",
		TypedConfig: pack(&earlyv3.HeaderMutation{Mutations: []*mutationv3.HeaderMutation{
			overwriteHeader(RedirectHeader, RedirectDomain(redirectAddress)),
		}}),
	}}
	addDeadlineStatus(m)
	m.GetRds().RouteConfigName = RedirectTableName(series)
}

// RedirectTableName returns the name of the route table for a series of redirect addresses. The listeners that running
// sidecars keep request this name, so its format must not change.
func RedirectTableName(series uint32) string { return fmt.Sprintf("%s/%08x/4", Redirect, series) }

// RedirectHosts are the destinations that the catch-all host of a [RedirectTable] does not handle. Their domains come
// from [RedirectDomain].
type RedirectHosts struct {
	Routed []*routev3.VirtualHost
	Hedged []*routev3.VirtualHost // see [AddHedgedHosts]
	// Unloaded lists the domains whose rules the table lacks.
	Unloaded []string
	// Split lists the domains that need a cluster per gRPC service, because their pods serve different services.
	Split []string
	// Kept lists the clusters that keep their calls without a lease; see [endpoints.Cluster.NeedsOwnEndpoints].
	Kept     []string
	Headless []HeadlessHost
}

// RedirectTable returns the route table for redirected calls.
func RedirectTable(series uint32, hosts RedirectHosts) *routev3.RouteConfiguration {
	code := fmt.Sprintf("local FIRST, LAST = %d, %d\n%s", len(domainPrefix)+1, -len(domainSuffix)-1, redirectCode)
	withRules := hosts.Routed
	if len(hosts.Unloaded) > 0 {
		withRules = append(slices.Clip(withRules), unloadedHost(hosts.Unloaded))
	}
	table := redirectRoutes(RedirectTableName(series), code, withRules)
	table.VhostHeader = RedirectHeader
	rest := table.GetVirtualHosts()[len(withRules)]
	rest.RequestBodyBufferLimit = bodyLimit()
	byService := hosts.Hedged
	if len(hosts.Split) > 0 {
		byService = append(slices.Clip(byService), VirtualHost(splitHost, hosts.Split, nil))
	}
	AddHedgedHosts(table, byService)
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
