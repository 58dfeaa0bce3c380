package envoy

import (
	_ "embed"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	acceptstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/set_filter_state/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	setstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	tcpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	internalv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/internal_upstream/v3"
	rawv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/raw_buffer/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/authz"
)

// A strict pod's gRPC server may trust the identity header, so its sidecar also sets the header inside tunnels. An HTTP
// proxy would hide the server's GOAWAY and its crash from clients that do their own load balancing. Therefore the
// module's identity.c edits only the header frames. identity.lua does the same for CONNECT tunnels, and in a sidecar
// without the module. Lua can see a connection's bytes only as the body of a CONNECT request:
//
//	CONNECT tunnel ───────────────────────────────────────────────────────┐
//	raw tunnel ─▶ inbound-detect ─┬─ HTTP/2 or silent ─▶ inbound-connect ─┴▶ inbound-h2c (Lua) ─▶ application
//	                              └─ other protocols ──────────────────────▶ inbound-tcp ───────▶ application
const (
	inboundDetect = "inbound-detect"
	// The cluster inboundConnect uses HTTP/1.1, which loses nothing when the server closes first. The cluster
	// inboundSilent uses HTTP/2 to the same listener, because other protocols may need the client's half-close.
	inboundConnect, inboundSilent = "inbound-connect", "inbound-silent"
	inboundH2C                    = "inbound-h2c"
)

const (
	identityHeader = "x-forwarded-client-cert"
	// identityFormat formats as the value that a connection manager would set.
	identityFormat = "By=%DOWNSTREAM_LOCAL_URI_SAN%;Hash=%DOWNSTREAM_PEER_FINGERPRINT_256%;URI=%DOWNSTREAM_PEER_URI_SAN%"
	// The filter state that the internal listeners inherit: the header's value, and the [destinationState].
	identityState, addressState = "fingerpost.identity", "fingerpost.address"
	// targetHeader names the cluster for a request to the listener [inboundConnect].
	targetHeader = "fingerpost-target"
)

// setsIdentity reports whether the sidecar sets the identity header inside a tunnel.
func setsIdentity(tunnel authz.Call) bool { return tunnel.GRPCPort && !tunnel.Permissive }

//go:embed identity.lua
var identitySource string

// identityCode is identity.lua with its constants.
var identityCode = sync.OnceValue(func() string {
	// Some servers ignore case, or treat underscores as dashes.
	letters := []byte(identityHeader + strings.ToUpper(identityHeader) + "_")
	slices.Sort(letters)
	var codes []string
	for _, letter := range slices.Compact(letters) {
		encoded := hpack.AppendHuffmanString(nil, strings.Repeat(string(letter), 8))
		bits := len(encoded) // at most 8 for these letters
		codes = append(codes, fmt.Sprintf("[%d] = '%c'", 1<<bits|int(encoded[0])>>(8-bits), letter))
	}
	return fmt.Sprintf("local NAME, HUFFMAN = %q, {%s}\n%s", identityHeader, strings.Join(codes, ", "), identitySource)
})

// IdentityCluster is like [InboundTunnelCluster], for CONNECT requests in which the sidecar sets the identity header.
func IdentityCluster() *clusterv3.Cluster {
	c := InboundTunnelCluster()
	c.Name, c.AltStatName = inboundH2C, InboundTunnels
	options := &upstreamv3.HttpProtocolOptions{UpstreamProtocolOptions: explicitHTTP2(&corev3.Http2ProtocolOptions{})}
	addUpstreamLua(options, identityCode())
	setHTTPOptions(c, options)
	return c
}

// IdentityHops returns the internal listeners that take raw tunnels to the [IdentityCluster], and their clusters.
func IdentityHops() ([]*listenerv3.Listener, []*clusterv3.Cluster) {
	http2 := separateStreams(&corev3.Http2ProtocolOptions{})
	http2.InitialStreamWindowSize = number(tunnelWindow)
	silent := internalCluster(inboundSilent, inboundConnect)
	setHTTPOptions(silent, &upstreamv3.HttpProtocolOptions{
		CommonHttpProtocolOptions: &corev3.HttpProtocolOptions{IdleTimeout: duration(idleTimeout)},
		UpstreamProtocolOptions:   explicitHTTP2(http2),
	})
	return []*listenerv3.Listener{detectingListener(), connectListener()}, []*clusterv3.Cluster{
		internalCluster(inboundDetect, inboundDetect), internalCluster(inboundConnect, inboundConnect), silent,
	}
}

// detectingListener sends the connections that are, or may become, HTTP/2 to the [connectListener].
func detectingListener() *listenerv3.Listener {
	const spokeState, yes = "fingerpost.spoke", "yes"
	l := internalListener(inboundDetect)
	l.ListenerFiltersTimeout, l.ContinueOnListenerFiltersTimeout = duration(detectionTimeout), true
	l.ListenerFilters = []*listenerv3.ListenerFilter{httpInspector(), {
		Name: "envoy.filters.listener.set_filter_state", // skipped after the timeout
		ConfigType: &listenerv3.ListenerFilter_TypedConfig{TypedConfig: pack(&acceptstatev3.Config{
			OnAccept: []*statev3.FilterStateValue{textState(spokeState, yes)},
		})},
	}}
	l.FilterChainMatcher = chainIf(&inputsv3.ApplicationProtocolInput{}, "'h2c'", inboundConnect)
	l.FilterChainMatcher.OnNoMatch = &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Matcher{
		Matcher: chainIf(&inputsv3.FilterStateInput{Key: spokeState}, yes, InboundTunnels),
	}}
	l.FilterChains = []*listenerv3.FilterChain{connectChain(inboundConnect), {
		Name: InboundTunnels,
		Filters: []*listenerv3.Filter{
			restoreDestination(filterState(clusterState, InboundTunnels+stateFormat(suffixState))),
			networkFilter(TCPProxy, applicationProxy(inboundDetect)),
		},
	}}
	l.DefaultFilterChain = connectChain(inboundSilent)
	return l
}

// chainIf selects a filter chain if an input has the value.
func chainIf(input proto.Message, value, chain string) *xdsmatcherv3.Matcher {
	action := &xdscorev3.TypedExtensionConfig{Name: chain, TypedConfig: pack(wrapperspb.String(chain))}
	cases := map[string]*xdsmatcherv3.Matcher_OnMatch{value: {OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{Action: action}}}
	return &xdsmatcherv3.Matcher{MatcherType: &xdsmatcherv3.Matcher_MatcherTree_{MatcherTree: &xdsmatcherv3.Matcher_MatcherTree{
		Input: &xdscorev3.TypedExtensionConfig{Name: "input", TypedConfig: pack(input)},
		TreeType: &xdsmatcherv3.Matcher_MatcherTree_ExactMatchMap{
			ExactMatchMap: &xdsmatcherv3.Matcher_MatcherTree_MatchMap{Map: cases},
		},
	}}}
}

// connectChain returns a filter chain that sends its connections to a cluster as CONNECT requests.
func connectChain(cluster string) *listenerv3.FilterChain {
	proxy := inboundProxy(inboundDetect, cluster)
	proxy.TunnelingConfig = &tcpv3.TcpProxy_TunnelingConfig{Hostname: TunnelAuthority, HeadersToAdd: []*corev3.HeaderValueOption{
		{Header: &corev3.HeaderValue{Key: identityHeader, Value: stateFormat(identityState)}},
		{Header: &corev3.HeaderValue{Key: targetHeader, Value: inboundH2C + stateFormat(suffixState)}},
	}}
	return &listenerv3.FilterChain{Name: cluster, Filters: []*listenerv3.Filter{networkFilter(TCPProxy, proxy)}}
}

// connectListener terminates the requests of [connectChain].
func connectListener() *listenerv3.Listener {
	route := connectRoute("")
	route.GetRoute().ClusterSpecifier = &routev3.RouteAction_ClusterHeader{ClusterHeader: targetHeader}
	m := &hcmv3.HttpConnectionManager{
		StatPrefix: inboundConnect,
		RouteSpecifier: &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: &routev3.RouteConfiguration{
			VirtualHosts: []*routev3.VirtualHost{{Name: inboundConnect, Domains: []string{"*"}, Routes: []*routev3.Route{route}}},
		}},
		HttpFilters:              []*hcmv3.HttpFilter{router(true)},
		UpgradeConfigs:           []*hcmv3.HttpConnectionManager_UpgradeConfig{{UpgradeType: http.MethodConnect}},
		Http2ProtocolOptions:     separateStreams(&corev3.Http2ProtocolOptions{AllowConnect: true}),
		ForwardClientCertDetails: hcmv3.HttpConnectionManager_ALWAYS_FORWARD_ONLY,
		StreamIdleTimeout:        duration(0),
		DelayedCloseTimeout:      duration(0), // would discard the last bytes for a slow reader
	}
	l := internalListener(inboundConnect)
	l.FilterChains = []*listenerv3.FilterChain{{
		Filters: []*listenerv3.Filter{restoreDestination(), networkFilter(ConnectionManager, m)},
	}}
	return l
}

// restoreDestination is the equivalent of [setDestination] for an internal listener.
func restoreDestination(more ...*statev3.FilterStateValue) *listenerv3.Filter {
	values := append(more, filterState(destinationState, stateFormat(addressState)))
	return networkFilter(SetFilterState, &setstatev3.Config{OnNewConnection: values})
}

// internalListener returns a listener that only Envoy itself can connect to.
func internalListener(name string) *listenerv3.Listener {
	return &listenerv3.Listener{
		Name: name,
		ListenerSpecifier: &listenerv3.Listener_InternalListener{
			InternalListener: &listenerv3.Listener_InternalListenerConfig{},
		},
		PerConnectionBufferLimitBytes: number(inboundBuffer),
	}
}

// internalCluster returns a cluster that connects to an [internalListener], and passes on [shared] filter state.
func internalCluster(name, listener string) *clusterv3.Cluster {
	socket := func(name string, config proto.Message) *corev3.TransportSocket {
		return &corev3.TransportSocket{
			Name:       "envoy.transport_sockets." + name,
			ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: pack(config)},
		}
	}
	c := staticCopy(InboundTunnelCluster(), name, &corev3.Address{Address: &corev3.Address_EnvoyInternalAddress{
		EnvoyInternalAddress: &corev3.EnvoyInternalAddress{
			AddressNameSpecifier: &corev3.EnvoyInternalAddress_ServerListenerName{ServerListenerName: listener},
		},
	}})
	c.TransportSocket = socket("internal_upstream", &internalv3.InternalUpstreamTransport{
		TransportSocket: socket("raw_buffer", &rawv3.RawBuffer{}),
	})
	return c
}

// shared makes internal listeners inherit a [textState]. Connections with different values use different pools.
func shared(v *statev3.FilterStateValue) *statev3.FilterStateValue {
	v.FactoryKey, v.SharedWithUpstream = "envoy.hashable_string", statev3.FilterStateValue_TRANSITIVE
	return v
}
