package envoy

import (
	_ "embed"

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

// withoutLease matches while the sidecar has no lease. It never matches unless the bootstrap enables the fallback, so
// sidecars with mTLS can share the configuration.
func withoutLease() *corev3.RuntimeFractionalPercent {
	return &corev3.RuntimeFractionalPercent{
		RuntimeKey:   redirection.RuntimeFallback,
		DefaultValue: &typev3.FractionalPercent{},
	}
}

// fallbackCode returns the Lua code for a sidecar without a lease. isShared is set if gRPC calls use their destination's
// shared cluster.
func (b *redirectTableBuilder) fallbackCode(isShared bool) string {
	return luaCode(
		[]luaVariable{{"SHARED", isShared}, {"ORIGINAL", clustername.Original}, {"ORIGINAL_GRPC", clustername.OriginalGRPC}},
		luaCode([]luaVariable{{"FORGET_AFTER", int(idleTimeout.Seconds())}, {"KEPT", luaSet(b.Kept)}}, b.code, fallbackCode))
}

// fallbackFor returns the route that takes the calls of a route to per-service clusters while the sidecar has no lease.
func (b *redirectTableBuilder) fallbackFor(usual *routev3.Route) *routev3.Route {
	r := proto.CloneOf(usual)
	r.GetRoute().ClusterSpecifier = b.sharedLuaRoute(redirectRoute, "fallback", b.fallbackCode(false)).GetRoute().GetClusterSpecifier()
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
