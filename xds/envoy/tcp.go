package envoy

import (
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	setstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	tcpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Names of the Envoy extensions for connections that a sidecar does not parse.
const (
	TCPProxy       = "envoy.filters.network.tcp_proxy"
	SetFilterState = "envoy.filters.network.set_filter_state"
)

// TunnelAuthority is the authority of a tunnel's CONNECT request. The TLS server name selects the port instead.
const TunnelAuthority = "tunnel.fingerpost:1"

const (
	// tcpConnectTimeout is longer than for calls, because a connection gets only one attempt, as without a sidecar.
	tcpConnectTimeout = 10 * time.Second
	// tunnelWindow is how many bytes the caller's sidecar accepts ahead of its application. When a server closes the
	// connection first, its sidecar resets the stream, and drops the data that does not fit in the window. See
	// https://github.com/envoyproxy/envoy/issues/28329.
	tunnelWindow = 16 << 20
	// tcpBuffer is how many bytes a TCP proxy reads at once, and buffers for a slow reader before it stops reading.
	tcpBuffer = 128 << 10
	// callerKey is the filter state that session affinity hashes.
	callerKey = "fingerpost.node"
)

// connectFilters returns the filters that send a connection through an HTTP/2 CONNECT stream.
func connectFilters(name string, o ListenerOptions) []*listenerv3.Filter {
	proxy, cluster := tcpProxy(name), clustername.TunnelPrefix+redirectAddress
	proxy.TunnelingConfig = &tcpv3.TcpProxy_TunnelingConfig{Hostname: TunnelAuthority}
	countConnections(proxy, connectionTag(cluster), anyOf(hasConnected(), failedToConnect()), o)
	return tcpFilters(proxy, cluster, hashCaller(proxy))
}

// hashCaller enables session affinity, and returns the filter state that it needs.
func hashCaller(proxy *tcpv3.TcpProxy) *statev3.FilterStateValue {
	proxy.HashPolicy = []*typev3.HashPolicy{{PolicySpecifier: &typev3.HashPolicy_FilterState_{
		FilterState: &typev3.HashPolicy_FilterState{Key: callerKey},
	}}}
	caller := filterState(callerKey, "%CEL(xds.node.id)%")
	caller.FactoryKey = "envoy.hashable_string"
	return caller
}

// passthroughCluster formats as the name of a connection's passthrough cluster.
const passthroughCluster = clustername.PassthroughPrefix + redirectAddress

// passthroughFilters returns the filters that forward a connection unchanged.
func passthroughFilters(o ListenerOptions) []*listenerv3.Filter {
	return tcpFilters(passthroughProxy(o), passthroughCluster)
}

func passthroughProxy(o ListenerOptions) *tcpv3.TcpProxy {
	proxy, tag := tcpProxy("passthrough"), connectionTag(passthroughCluster)
	tag.Endpoint = "%UPSTREAM_HOST%"
	countConnections(proxy, tag, anyOf(hasConnected(), failedToConnect()), o)
	return proxy
}

func tcpProxy(name string) *tcpv3.TcpProxy {
	return &tcpv3.TcpProxy{
		StatPrefix:       name,
		ClusterSpecifier: &tcpv3.TcpProxy_Cluster{Cluster: unresolvedCluster},
		IdleTimeout:      duration(0),
		OnDemand:         &tcpv3.TcpProxy_OnDemand{OdcdsConfig: overADS(15 * time.Second), Timeout: duration(agentTimeout)},
	}
}

// tcpFilters returns a TCP proxy to a cluster, whose name is a format string.
func tcpFilters(proxy *tcpv3.TcpProxy, cluster string, more ...*statev3.FilterStateValue) []*listenerv3.Filter {
	state := &setstatev3.Config{OnNewConnection: append(more, filterState(clusterState, cluster))}
	return []*listenerv3.Filter{networkFilter(SetFilterState, state), networkFilter(TCPProxy, proxy)}
}

func networkFilter(name string, config proto.Message) *listenerv3.Filter {
	return &listenerv3.Filter{Name: name, ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: pack(config)}}
}

func filterState(key, format string) *statev3.FilterStateValue {
	return &statev3.FilterStateValue{
		Key:   &statev3.FilterStateValue_ObjectKey{ObjectKey: key},
		Value: &statev3.FilterStateValue_FormatString{FormatString: textFormat(format)},
	}
}

// TCPPolicy returns the policy of a tunnel or passthrough cluster. Like kube-proxy, it ignores load and the workload's
// traffic policy, but honors session affinity.
func TCPPolicy(affinity bool) *nodecache.Policy {
	return &nodecache.Policy{RoundRobin: true, Affinity: affinity, ConnectTimeout: tcpConnectTimeout}
}

// emptyCluster returns a cluster without endpoints, which closes every connection.
func emptyCluster(name string) *clusterv3.Cluster {
	return &clusterv3.Cluster{
		Name:                 name,
		AltStatName:          statName(name),
		ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC},
	}
}
