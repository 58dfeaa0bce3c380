package envoy

import (
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	logdatav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	tcpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// legacySource selects the [legacyChain]. Agents of v0.7.0 can replace a raw tunnel cluster with one that leads back
// to the tunnel listener from this address. Without that chain, such a cluster would loop during a rollback.
const legacySource = "127.0.6.8"

// protocolsState is the filter state that replaces a cluster's ALPN protocols.
const protocolsState = "envoy.network.application_protocols"

// rawTunnelFilters returns the filters that send a connection through its own TLS connection.
func rawTunnelFilters(o ListenerOptions) []*listenerv3.Filter {
	const cluster = clustername.TunnelPrefix + redirectAddress + clustername.RawSuffix
	proxy := tcpProxy(Tunnel)
	countConnections(proxy, connectionTag(cluster), anyOf(allOf(hasConnected(), reachedPod()), failedToConnect()), o)
	countUnanswered(proxy, cluster, o)
	// The listener offers the protocol, not the cluster, because a sidecar can keep a listener that cannot speak it.
	offer := moduleState(filterState(protocolsState, mtls.MarkedTunnelProtocol+","+mtls.TunnelProtocol))
	return append([]*listenerv3.Filter{offer, moduleFilter("tunnel-caller")}, tcpFilters(proxy, cluster, hashCaller(proxy))...)
}

// countUnanswered counts the tunnels that are [callstats.Unanswered]. The time limit excludes a client's spare
// connections, which servers close when they are idle.
func countUnanswered(proxy *tcpv3.TcpProxy, cluster string, o ListenerOptions) {
	tag := connectionTag(cluster)
	tag.Endpoint = callstats.Unanswered + "%DOWNSTREAM_DETECTED_CLOSE_TYPE%"
	hasEnded := logTypeIsNot(logdatav3.AccessLogType_TcpUpstreamConnected)
	isUnanswered := satisfies("response.size == 0 && request.duration < duration('5s')")
	countConnections(proxy, tag, allOf(hasEnded, isUnanswered, reachedPod()), o)
}

// reachedPod excludes the connections to the [legacyChain], which counts them itself.
func reachedPod() *accesslogv3.AccessLogFilter { return satisfies("has(upstream.tls_version)") }

// legacyChain returns the filter chain that tunnels connections with HTTP/2 CONNECT.
func legacyChain(o ListenerOptions) *listenerv3.FilterChain {
	match := toLoopback()
	match.SourcePrefixRanges = []*corev3.CidrRange{{AddressPrefix: legacySource, PrefixLen: number(32)}}
	return &listenerv3.FilterChain{FilterChainMatch: match, Filters: connectFilters("capture-connect", o)}
}

// rawTunnelCluster renders an mTLS sidecar's cluster for raw tunnels.
func rawTunnelCluster(plan *endpoints.Plan) *clusterv3.Cluster {
	c, _ := sidecarCluster(plan)
	alwaysEject(c.OutlierDetection)
	c.UpstreamBindConfig = nil // TCP_USER_TIMEOUT would close the connections of slow readers
	c.PerConnectionBufferLimitBytes = number(tcpBuffer)
	c.TransportSocketMatches = callerTLS(mtls.TunnelProtocol)
	return c
}
