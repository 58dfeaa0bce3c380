package envoy

import (
	"cmp"
	"fmt"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	inspectorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/tls_inspector/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	setstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Names of the inbound listeners. Inbound is also the name of their route table and cluster.
const (
	Inbound  = "inbound"
	Inbound6 = "inbound6"
)

// serverNameState is the per-connection filter state that holds the SNI.
const serverNameState = "fingerpost.server_name"

// inboundWindow is the stream window of the inbound listener. With 1 MiB, uploads through a tunnel are an eighth slower
// than with Envoy's default. It is no larger, because it is also how much the sidecar buffers for a slow caller, and
// loses if the server then closes the connection; see [tunnelWindow].
const inboundWindow = 4 << 20

// handshakeTimeout limits how long an unauthenticated peer can hold a connection.
const handshakeTimeout = 10 * time.Second

// InboundListener returns the listener on which a sidecar accepts mTLS connections from other sidecars. It is identical
// for all pods and never changes, because the SNI selects the destination port. Calls are forwarded to the pod's own IP
// address, so ports bound only to loopback stay unreachable. Of o, CounterLog and FewStats apply.
func InboundListener(ipv6 bool, o ListenerOptions) *listenerv3.Listener {
	name, host, local := Inbound, "0.0.0.0", "%DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT%"
	if ipv6 {
		name, host, local = Inbound6, "::", "["+local+"]"
	}
	m := inboundManager()
	replaceStatsLoggers(m.AccessLog, o)
	addTunnelLog(m)
	if o.FewStats {
		dropRouterStats(m)
	}
	l := listener(name, host, mtls.Port, keepEndings(m, inboundCalls)...)
	l.TrafficDirection, l.StatPrefix = corev3.TrafficDirection_INBOUND, Inbound
	l.ListenerFiltersTimeout = duration(handshakeTimeout)
	l.ListenerFilters = []*listenerv3.ListenerFilter{{
		Name:       "envoy.filters.listener.tls_inspector",
		ConfigType: &listenerv3.ListenerFilter_TypedConfig{TypedConfig: pack(&inspectorv3.TlsInspector{})},
	}}
	chain := l.FilterChains[0]
	chain.TransportSocket, chain.TransportSocketConnectTimeout = serverTLS("h2", "http/1.1"), duration(handshakeTimeout)
	chain.Filters = append([]*listenerv3.Filter{setDestination(local), nameCaller()}, chain.Filters...)
	addRawTunnels(l, local, o)
	limitConnections(l)
	return l
}

func inboundManager() *hcmv3.HttpConnectionManager {
	m := &hcmv3.HttpConnectionManager{
		CodecType:                   hcmv3.HttpConnectionManager_AUTO,
		StatPrefix:                  Inbound,
		RouteSpecifier:              &hcmv3.HttpConnectionManager_Rds{Rds: &hcmv3.Rds{RouteConfigName: Inbound}},
		HttpFilters:                 []*hcmv3.HttpFilter{router(true)},
		StreamIdleTimeout:           duration(0),
		ServerHeaderTransformation:  hcmv3.HttpConnectionManager_PASS_THROUGH,
		SkipXffAppend:               true,
		ForwardClientCertDetails:    hcmv3.HttpConnectionManager_SANITIZE_SET,
		SetCurrentClientCertDetails: &hcmv3.HttpConnectionManager_SetCurrentClientCertDetails{Uri: true},
		LocalReplyConfig:            &hcmv3.LocalReplyConfig{Mappers: []*hcmv3.ResponseMapper{signalRetry()}},
	}
	pinLimits(m)
	limitStreams(m)
	omitErrorBodies(m)
	pingCaller(m)
	isolateInvalidMessages(m.Http2ProtocolOptions, maxInboundHeadersKb)
	allowUpgrades(m)
	m.Http2ProtocolOptions.InitialStreamWindowSize = number(inboundWindow)
	addAuthorization(m)
	addRateLimits(m)
	countInbound(m)
	return m
}

// signalRetry makes the caller's sidecar retry on another pod if the application is not listening, as it would without
// mTLS.
func signalRetry() *hcmv3.ResponseMapper {
	failed := hasFlag()
	failed.GetResponseFlagFilter().Flags = []string{"UF"}
	return &hcmv3.ResponseMapper{Filter: failed, HeadersToAdd: []*corev3.HeaderValueOption{{Header: &corev3.HeaderValue{Key: RetryHeader, Value: "1"}}}}
}

// setDestination returns the filter that sets a connection's destination for [InboundCluster]: host, which is a format
// string, and the port from the SNI. The SNI is first copied to filter state, because Envoy can truncate filter state
// but not the SNI itself.
func setDestination(host string) *listenerv3.Filter {
	format := fmt.Sprintf("%s:%%FILTER_STATE(%s:PLAIN):%d%%", host, serverNameState, mtls.PortDigits)
	return &listenerv3.Filter{
		Name: "envoy.filters.network.set_filter_state",
		ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: pack(&setstatev3.Config{OnNewConnection: []*statev3.FilterStateValue{{
			Key: &statev3.FilterStateValue_ObjectKey{ObjectKey: serverNameState}, FactoryKey: "envoy.string",
			Value: &statev3.FilterStateValue_FormatString{FormatString: textFormat("%REQUESTED_SERVER_NAME%")},
		}, {
			Key:   &statev3.FilterStateValue_ObjectKey{ObjectKey: destinationState},
			Value: &statev3.FilterStateValue_FormatString{FormatString: textFormat(format)},
		}}})},
	}
}

func textFormat(format string) *corev3.SubstitutionFormatString {
	return &corev3.SubstitutionFormatString{Format: &corev3.SubstitutionFormatString_TextFormatSource{
		TextFormatSource: inline(format),
	}}
}

// InboundCluster returns the cluster from a sidecar to its application. It applies only the keepalive from the pod's
// policy, which may be nil, because callers' pings terminate at this sidecar. streamLimit is 0 if unknown.
func InboundCluster(policy *nodecache.Policy, streamLimit uint8) *clusterv3.Cluster {
	p := &nodecache.Policy{}
	if policy != nil {
		p.Keepalive = policy.Keepalive
		streamLimit = min(cmp.Or(streamLimit, maxStreams), cmp.Or(policy.StreamsPerConnection, maxStreams))
	}
	options := http2Options(p)
	spreadStreams(options, streamLimit)
	c := newCluster(Inbound, time.Second, withCallersProtocol(options))
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_ORIGINAL_DST}
	c.LbPolicy = clusterv3.Cluster_CLUSTER_PROVIDED
	c.CleanupInterval = duration(5 * time.Minute)
	c.TransportSocket = serverSocket()
	c.CircuitBreakers = circuitBreakers(p)
	c.CircuitBreakers.Thresholds[0].RetryBudget = nil // callers enforce their own budget
	return c
}

// InboundTable returns the routes for [InboundListener]. Deadlines are enforced by the caller's sidecar. tunnels
// has an entry, without a caller, for each port that accepts tunnels.
func InboundTable(rules authz.Rules, tunnels []authz.Call) *routev3.RouteConfiguration {
	route := &routev3.Route{
		Match: &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
		Action: &routev3.Route_Route{Route: &routev3.RouteAction{
			ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: Inbound},
			Timeout:          duration(0),
			IdleTimeout:      duration(0),
			// A server that is shutting down refuses the streams after its GOAWAY, and then the new connection.
			RetryPolicy: &routev3.RetryPolicy{
				RetryOn:    "refused-stream,reset-before-request",
				NumRetries: number(2),
				// A caller learns only after these retries that the application is down.
				RetryBackOff: &routev3.RetryPolicy_RetryBackOff{BaseInterval: duration(2 * time.Millisecond)},
			},
		}},
		// The application has processed the call. Envoy applies [signalRetry] and [markRejection] after this.
		ResponseHeadersToRemove: []string{RetryHeader, callstats.RejectionHeader},
	}
	setRules(route, rules, authz.Call{})
	routes := []*routev3.Route{safeMethodRoute(route), route}
	for _, tunnel := range tunnels {
		routes = append(routes, tunnelRoute(rules, tunnel))
	}
	host := VirtualHost(Inbound, []string{"*"}, routes)
	return &routev3.RouteConfiguration{Name: Inbound, VirtualHosts: []*routev3.VirtualHost{host}}
}
