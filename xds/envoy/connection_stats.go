package envoy

import (
	"strings"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	logdatav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	tcpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// connectionTag returns the tag for a cluster, whose name is a format string.
func connectionTag(cluster string) callstats.ConnectionTag {
	return callstats.ConnectionTag{
		Flags:   "%RESPONSE_FLAGS%",
		Cluster: cluster, // UPSTREAM_CLUSTER is empty if the cluster did not arrive
		Failure: "%UPSTREAM_TRANSPORT_FAILURE_REASON%",
	}
}

func hasConnected() *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_LogTypeFilter{
		LogTypeFilter: &accesslogv3.LogTypeFilter{
			Types: []logdatav3.AccessLogType{logdatav3.AccessLogType_TcpUpstreamConnected},
		},
	}}
}

func failedToConnect() *accesslogv3.AccessLogFilter { return hasFlag("NC", "NR", "UH", "UO", "URX") }

// countConnections makes a TCP proxy count connections; see [callstats.StatConnections]. The filter runs when a
// connection has opened and when it ends, and costs nothing while data flows.
func countConnections(proxy *tcpv3.TcpProxy, tag callstats.ConnectionTag, filter *accesslogv3.AccessLogFilter, o ListenerOptions) {
	if !o.CallStats {
		return
	}
	dot := strings.LastIndexByte(callstats.StatConnections, '.')
	config := statsConfig(statistic(callstats.StatConnections[dot+1:], tag))
	scope := config.StatsScope
	scope.Prefix, scope.SharingName = callstats.StatConnections[:dot], callstats.StatConnections
	scope.MaxCounters, scope.MaxHistograms = number(callstats.MaxConnectionSeries), nil

	proxy.AccessLogOptions = &tcpv3.TcpProxy_TcpAccessLogOptions{FlushAccessLogOnConnected: true}
	proxy.AccessLog = append(proxy.AccessLog, &accesslogv3.AccessLog{
		Name:       StatsAccessLog,
		Filter:     filter,
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: pack(config)},
	})
	replaceStatsLoggers(proxy.AccessLog, o)
}
