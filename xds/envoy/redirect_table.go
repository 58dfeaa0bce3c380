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
	"github.com/fingerpost/fingerpost/xds/model"
)

// RedirectHeader is the request header in which the redirect listener records the connection's redirect address, as
// the name of the destination's shared cluster. It never leaves the sidecar.
const RedirectHeader = "fingerpost-to"

const redirectRoute = "by-address"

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

// redirectTableBuilder renders the destinations of a [RedirectTable].
type redirectTableBuilder struct {
	tableBuilder
	code string // computes the cluster for the dialed address and the called gRPC service
	// byService is the catch-all route that runs code.
	byService *routev3.Route
}

// RedirectTable returns the route table for redirected calls, which the dialed address routes.
func RedirectTable(series uint32, t model.Table) *routev3.RouteConfiguration {
	b := redirectTableBuilder{
		tableBuilder: tableBuilder{Table: t, hasReentry: true, out: &routev3.RouteConfiguration{
			Name:                   RedirectTableName(series),
			VhostHeader:            RedirectHeader,
			RequestHeadersToRemove: []string{RedirectHeader},
			TypedPerFilterConfig:   closingConfig(),
		}},
		code: luaCode([]luaVariable{{"FIRST", len(domainPrefix) + 1}, {"LAST", -len(domainSuffix) - 1}}, redirectCode),
	}
	b.byService = b.defaultRoute(redirectRoute, b.code)
	for _, d := range t.Destinations {
		var domains []string
		for _, number := range d.Numbers {
			domains = append(domains, RedirectDomain(number.String()))
		}
		host := b.addHost(&d, domains, b.routes(&d))
		if d.Rules == model.Loaded {
			host.TypedPerFilterConfig = withoutOnDemand
		}
	}
	fallback := withLastAttempt(onlyForFallback(luaRoute(redirectRoute, b.fallbackCode(true))))
	b.addHost(&model.Destination{Name: Redirect}, []string{"*"}, []*routev3.Route{fallback, sharedRoute(), b.byService})
	return b.finish()
}

// routes returns the routes of a destination's virtual host.
func (b *redirectTableBuilder) routes(d *model.Destination) []*routev3.Route {
	if len(d.MemberOf) > 0 {
		return b.memberRoutes(d)
	}
	switch d.WithoutAgent() {
	case model.Keep:
		return d.Routes
	case model.Wait:
		return []*routev3.Route{loadingRoute()}
	}
	var routes []*routev3.Route
	for _, usual := range append(slices.Clip(d.Routes), b.byService) {
		routes = append(routes, b.fallbackFor(usual), usual)
	}
	return routes
}

// sharedRoute returns the route that sends gRPC calls to their destination's shared cluster, without Lua.
func sharedRoute() *routev3.Route {
	r := catchAllRoute(redirectRoute)
	r.Match.Grpc = &routev3.RouteMatch_GrpcRouteMatchOptions{}
	r.GetRoute().ClusterSpecifier = &routev3.RouteAction_ClusterHeader{ClusterHeader: RedirectHeader}
	return r
}

// loadingRoute returns the route that requests a destination's [ReentryCluster], which takes any protocol.
func loadingRoute() *routev3.Route {
	r := sharedRoute()
	r.Match.Grpc = nil
	return r
}
