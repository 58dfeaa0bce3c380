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
)

// RedirectHeader is the request header in which the redirect listener records the connection's redirect address. It
// never leaves the sidecar.
const RedirectHeader = "fingerpost-to"

// Lua code that computes the cluster of a redirected call, for bootstrap versions 2 and 3. Both give the same results.
var (
	//go:embed redirect-v2.lua
	redirectV2 string
	//go:embed redirect-v3.lua
	redirectV3 string
)

// setRedirectRoutes makes a connection manager route calls by their redirect address.
func setRedirectRoutes(m *hcmv3.HttpConnectionManager, series uint32, version int) {
	// Always set the header from the socket address, overwriting any value from the application.
	m.EarlyHeaderMutationExtensions = []*corev3.TypedExtensionConfig{{
		Name: "envoy.http.early_header_mutation.header_mutation",
		TypedConfig: pack(&earlyv3.HeaderMutation{
			Mutations: []*mutationv3.HeaderMutation{overwriteHeader(RedirectHeader, redirectAddress)},
		}),
	}}
	if version >= 3 {
		m.GetRds().RouteConfigName = RedirectTableName(series)
		return
	}
	routes := redirectRoutes(Redirect, redirectV2, nil)
	action := routes.GetVirtualHosts()[0].GetRoutes()[0].GetRoute()
	action.RetryPolicy, action.MaxStreamDuration = redirectV2RetryPolicy(), callersDeadline()
	m.RouteSpecifier = &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: routes}
}

// RedirectTableName returns the name of the route table for a series of redirect addresses.
func RedirectTableName(series uint32) string { return fmt.Sprintf("%s/%08x", Redirect, series) }

// RedirectTable returns the route table for redirected calls. Virtual host domains are redirect addresses, which Envoy
// matches against [RedirectHeader].
func RedirectTable(series uint32, hosts []*routev3.VirtualHost) *routev3.RouteConfiguration {
	table := redirectRoutes(RedirectTableName(series), redirectV3, hosts)
	table.VhostHeader = RedirectHeader
	rest := table.GetVirtualHosts()[len(hosts)]
	rest.RequestBodyBufferLimit = bodyLimit()
	return table
}

// redirectRoutes returns a route table with the given hosts, followed by a catch-all host that sends each call to its
// destination's cluster.
func redirectRoutes(name, code string, hosts []*routev3.VirtualHost) *routev3.RouteConfiguration {
	rest := &routev3.VirtualHost{Name: Redirect, Domains: []string{"*"}, Routes: []*routev3.Route{luaRoute("by-address", code)}}
	return &routev3.RouteConfiguration{
		Name:                   name,
		RequestHeadersToRemove: []string{RedirectHeader},
		VirtualHosts:           append(slices.Clip(hosts), rest),
	}
}
