package envoy

import (
	_ "embed"
	"fmt"
	"slices"
	"strings"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	tcpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	fractionv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/input_matchers/runtime_fraction/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

// This file selects the [OriginalClusters] while a sidecar has no lease; see [redirection.LeaseResource]. They take the
// calls of a cluster that is missing, has no connection, or has lost one, because its pods may then have been replaced.
//
// Ejection cannot do that job. The address of a deleted pod usually drops packets, and Envoy counts a connect timeout only
// if a call is still waiting. With short deadlines it never is, and otherwise each pod costs several timeouts.

// RuntimeMatcher is the name of the Envoy extension that selects a filter chain by a runtime key.
const RuntimeMatcher = "envoy.matching.matchers.runtime_fraction"

//go:embed redirect-fallback.lua
var fallbackCode string

// withoutLease matches while the sidecar has no lease. It never matches unless the bootstrap enables the fallback, so
// sidecars with mTLS can share the configuration.
func withoutLease() *corev3.RuntimeFractionalPercent {
	return &corev3.RuntimeFractionalPercent{
		RuntimeKey:   redirection.RuntimeFallback,
		DefaultValue: &typev3.FractionalPercent{},
	}
}

// addFallbackRoutes adds the routes for a sidecar without a lease to all virtual hosts but the routed ones, which come
// first. code is the table's Lua code. For kept, see [RedirectHosts].
func addFallbackRoutes(table *routev3.RouteConfiguration, routed int, code string, kept []string) {
	entries := make([]string, len(kept))
	for i, cluster := range kept {
		entries[i] = fmt.Sprintf("[%q] = true", cluster)
	}
	code = fmt.Sprintf("local FORGET_AFTER, KEPT = %.0f, {%s}\n%s", idleTimeout.Seconds(), strings.Join(entries, ", "), code)
	hosts := table.GetVirtualHosts()[routed:]
	byService, rest := hosts[:len(hosts)-1], hosts[len(hosts)-1]
	rest.Routes = slices.Concat([]*routev3.Route{fallbackRoute(code, true)}, rest.GetRoutes())
	if len(byService) == 0 {
		return
	}
	plugin := fallbackRoute(code, false).GetRoute().GetInlineClusterSpecifierPlugin()
	plugin.Extension.Name = "fallback"
	table.ClusterSpecifierPlugins = append(table.ClusterSpecifierPlugins, plugin)
	specifier := &routev3.RouteAction_ClusterSpecifierPlugin{ClusterSpecifierPlugin: plugin.Extension.Name}
	for _, host := range byService {
		var routes []*routev3.Route
		for _, usual := range host.GetRoutes() {
			r := proto.CloneOf(usual)
			r.GetRoute().ClusterSpecifier = specifier
			routes = append(routes, withLastAttempt(onlyForFallback(r)), usual)
		}
		host.Routes = routes
	}
}

func fallbackRoute(code string, shared bool) *routev3.Route {
	r := luaRoute(redirectRoute, fmt.Sprintf("local SHARED, ORIGINAL, ORIGINAL_GRPC = %t, %q, %q\n%s%s",
		shared, clustername.Original, clustername.OriginalGRPC, code, fallbackCode))
	return withLastAttempt(onlyForFallback(r))
}

// onlyForFallback restricts a route to sidecars without a lease, and to connections with an original address.
func onlyForFallback(r *routev3.Route) *routev3.Route {
	r.Match.RuntimeFraction = withoutLease()
	r.Match.FilterState = []*matcherv3.FilterStateMatcher{{
		Key: destinationState,
		Matcher: &matcherv3.FilterStateMatcher_StringMatch{StringMatch: &matcherv3.StringMatcher{
			MatchPattern: &matcherv3.StringMatcher_Contains{Contains: ":"},
		}},
	}}
	return r
}

// addFallbackChain adds a filter chain to the two of [detectProtocol]. Without a lease, it takes all connections that
// are not HTTP: a TCP proxy cannot test whether a cluster exists, and that cluster has the same destination.
func addFallbackChain(l *listenerv3.Listener, o ListenerOptions) {
	proxy := passthroughProxy(o)
	proxy.ClusterSpecifier, proxy.OnDemand = &tcpv3.TcpProxy_Cluster{Cluster: clustername.Original}, nil
	http := &listenerv3.FilterChain{Name: "http", Filters: l.FilterChains[0].GetFilters()}
	passthrough := &listenerv3.FilterChain{Name: "passthrough", TransportSocket: tcpSocket(), Filters: l.FilterChains[1].GetFilters()}
	fallback := &listenerv3.FilterChain{
		Name:            "fallback",
		TransportSocket: tcpSocket(),
		Filters:         []*listenerv3.Filter{originalAddressFilter(), networkFilter(TCPProxy, proxy)},
	}
	l.FilterChains = []*listenerv3.FilterChain{http, passthrough, fallback}

	isLoopback := inputHasPrefix(&inputsv3.DestinationIPInput{}, "127.")
	isHTTP := inputHasPrefix(&inputsv3.ApplicationProtocolInput{}, "'h") // 'h2c', 'http/1.1' or 'http/1.0'
	hasNoLease := &chainCondition{
		Input: isLoopback.GetInput(), // any input that has a value
		Matcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_CustomMatch{
			CustomMatch: matcherExtension(&fractionv3.RuntimeFraction{RuntimeFraction: withoutLease()}),
		},
	}
	notHTTP := choose(hasNoLease, useChain(fallback), useChain(passthrough))
	l.FilterChainMatcher = choose(isLoopback, choose(isHTTP, useChain(http), notHTTP), nil).GetMatcher()
}

// The parts of a filter chain matcher.
type (
	chainCondition = xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate
	chainChoice    = xdsmatcherv3.Matcher_OnMatch
)

// choose returns a conditional choice. If otherwise is nil, other connections are closed.
func choose(condition *chainCondition, then, otherwise *chainChoice) *chainChoice {
	list := &xdsmatcherv3.Matcher_MatcherList{Matchers: []*xdsmatcherv3.Matcher_MatcherList_FieldMatcher{{
		Predicate: &xdsmatcherv3.Matcher_MatcherList_Predicate{
			MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_{SinglePredicate: condition},
		},
		OnMatch: then,
	}}}
	return &chainChoice{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Matcher{Matcher: &xdsmatcherv3.Matcher{
		MatcherType: &xdsmatcherv3.Matcher_MatcherList_{MatcherList: list},
		OnNoMatch:   otherwise,
	}}}
}

func useChain(chain *listenerv3.FilterChain) *chainChoice {
	name := matcherExtension(wrapperspb.String(chain.GetName()))
	return &chainChoice{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{Action: name}}
}

func inputHasPrefix(input proto.Message, prefix string) *chainCondition {
	return &chainCondition{
		Input: matcherExtension(input),
		Matcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_ValueMatch{
			ValueMatch: &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Prefix{Prefix: prefix}},
		},
	}
}

// matcherExtension returns an extension that Envoy finds by its type.
func matcherExtension(config proto.Message) *xdscorev3.TypedExtensionConfig {
	return &xdscorev3.TypedExtensionConfig{Name: string(proto.MessageName(config).Name()), TypedConfig: pack(config)}
}
