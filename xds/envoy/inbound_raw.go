package envoy

import (
	"slices"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	logdatav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	setstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	tcpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// addRawTunnels makes an inbound listener accept tunnels that have their own TLS connection. Their rules are a separate
// resource, because changing a filter chain would close its connections; see [TunnelRules]. bpf/strict enables TCP
// keepalive, because Envoy rejects an update that changes the socket options of a listener.
func addRawTunnels(l *listenerv3.Listener, host string, o ListenerOptions) {
	rules := &listenerv3.Filter{
		Name: InboundRules,
		ConfigType: &listenerv3.Filter_ConfigDiscovery{ConfigDiscovery: &corev3.ExtensionConfigSource{
			ConfigSource: overADS(0),
			TypeUrls:     []string{pack(&setstatev3.Config{}).GetTypeUrl()},
		}},
	}
	// The proxy waits for the rules to select a cluster, so a denied caller never reaches the application.
	proxy := applicationProxy(Inbound)
	proxy.UpstreamConnectMode = tcpv3.UpstreamConnectMode_ON_DOWNSTREAM_TLS_HANDSHAKE
	proxy.MaxEarlyDataBytes = number(inboundBuffer)
	logRawTunnels(proxy, o)
	chain := func(protocol string, marks ...*listenerv3.Filter) *listenerv3.FilterChain {
		return &listenerv3.FilterChain{
			FilterChainMatch:              &listenerv3.FilterChainMatch{ApplicationProtocols: []string{protocol}},
			TransportSocket:               serverTLS(protocol),
			TransportSocketConnectTimeout: duration(handshakeTimeout),
			Filters: slices.Concat(
				[]*listenerv3.Filter{setDestination(host), nameCaller(), moduleState(textState(hasModuleState, "y")), rules},
				marks,
				[]*listenerv3.Filter{moduleFilter("identity"), networkFilter(TCPProxy, proxy)},
			),
		}
	}
	marked := chain(mtls.MarkedTunnelProtocol, moduleFilter("tunnel-server"))
	marked.Name = modulePrefix + "tunnel"
	l.FilterChains = append(l.FilterChains, chain(mtls.TunnelProtocol), marked)
}

// applicationProxy returns a proxy to the application. Filter state selects its cluster.
func applicationProxy(name string) *tcpv3.TcpProxy {
	proxy := inboundProxy(name, unresolvedCluster)
	proxy.MaxConnectAttempts = number(localAttempts)
	proxy.BackoffOptions = &corev3.BackoffStrategy{BaseInterval: duration(localBackOff)}
	return proxy
}

func inboundProxy(name, cluster string) *tcpv3.TcpProxy {
	return &tcpv3.TcpProxy{
		StatPrefix:       name,
		ClusterSpecifier: &tcpv3.TcpProxy_Cluster{Cluster: cluster},
		IdleTimeout:      duration(0),
	}
}

// logRawTunnels is the equivalent of [countInbound] and [addTunnelLog] for raw tunnels.
func logRawTunnels(proxy *tcpv3.TcpProxy, o ListenerOptions) {
	tag := callstats.InboundTag{
		LogType:  "%ACCESS_LOG_TYPE%",
		Enforced: stateFormat(enforcedState),
		Shadow:   stateFormat(shadowState),
		Caller:   callerFormat,
		Path:     stateFormat(portState),
	}
	failed := failedToConnect()
	proxy.AccessLog = []*accesslogv3.AccessLog{
		inboundCounter(callstats.StatInboundTunnels, tag, anyOf(logTypeIsNot(logdatav3.AccessLogType_TcpConnectionEnd), failed)),
		inboundCounter(callstats.StatRefused, callstats.InboundTag{Enforced: tag.Enforced}, failed),
		tunnelLog(logdatav3.AccessLogType_TcpPeriodic),
	}
	replaceStatsLoggers(proxy.AccessLog, o)
	proxy.AccessLogOptions = &tcpv3.TcpProxy_TcpAccessLogOptions{
		AccessLogFlushInterval:    duration(callstats.TunnelLogInterval),
		FlushAccessLogOnConnected: true,
	}
}
