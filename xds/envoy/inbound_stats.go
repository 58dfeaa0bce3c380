package envoy

import (
	"net/http"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	logdatav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// established is the type of the log entry for a tunnel or a WebSocket that has just been accepted.
const established = logdatav3.AccessLogType_DownstreamTunnelSuccessfullyEstablished

// countInbound makes a connection manager count calls and tunnels by caller and decision; see [callstats.StatInbound].
// For a successful call, each filter evaluates only its first condition.
func countInbound(m *hcmv3.HttpConnectionManager) {
	m.AccessLogOptions = &hcmv3.HttpConnectionManager_HcmAccessLogOptions{
		AccessLogFlushInterval:                  duration(callstats.OpenStreamInterval),
		FlushLogOnTunnelSuccessfullyEstablished: true,
	}
	requests := func(status *accesslogv3.AccessLogFilter, isGRPC bool) *accesslogv3.AccessLogFilter {
		return allOf(status, contentIsGRPC(isGRPC), isTunnel(false), logTypeIsNot(established))
	}
	result := func(engine string) string {
		return "%DYNAMIC_METADATA(" + rbacFilter + ":" + engine + "_engine_result)%"
	}
	// Strip the query string, because some servers ignore it.
	served := callstats.InboundTag{Shadow: result("shadow"), Caller: callerFormat, Path: "%PATH(NQ:PATH):320%"}
	other := served
	other.LogType, other.Enforced, other.Path = "%ACCESS_LOG_TYPE%", result("enforced"), ""
	failed := other
	failed.Code, failed.Flags, failed.Path = callTag.Code, callTag.Flags, callTag.Path
	const (
		ok            = accesslogv3.GrpcStatusFilter_OK
		denied        = accesslogv3.GrpcStatusFilter_PERMISSION_DENIED
		unimplemented = accesslogv3.GrpcStatusFilter_UNIMPLEMENTED
	)
	refused := callstats.InboundTag{Enforced: other.Enforced, Flags: callTag.Flags}
	m.AccessLog = append(m.AccessLog,
		inboundCounter(callstats.StatServed, served, statusIs(ok)),
		inboundCounter(callstats.StatServed, other, requests(statusIsNot(ok), false)),
		inboundCounter(callstats.StatRejected, failed, requests(statusIs(denied, unimplemented), true)),
		inboundCounter(callstats.StatFailed, failed, requests(statusIsNot(ok, denied, unimplemented), true)),
		inboundCounter(callstats.StatRefused, refused, anyOf(statusIs(denied), hasFlag("RL"))),
	)
	// Unlike the server name, the route's name has only as many values as the pod has ports.
	tunnel := other
	tunnel.Path = "%ROUTE_NAME%"
	notCounted := anyOf(logTypeIsNot(logdatav3.AccessLogType_DownstreamEnd), codeIsAtLeast(http.StatusBadRequest))
	m.AccessLog = append(m.AccessLog,
		inboundCounter(callstats.StatInboundTunnels, tunnel, allOf(isTunnel(true), notCounted)))
}

func inboundCounter(name string, tag callstats.InboundTag, filter *accesslogv3.AccessLogFilter) *accesslogv3.AccessLog {
	config := statsConfig(statistic(name, tag))
	config.StatsScope.SharingName, config.StatsScope.MaxCounters = name, number(callstats.MaxInboundSeries)
	return &accesslogv3.AccessLog{
		Name:       StatsAccessLog,
		Filter:     filter,
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: pack(config)},
	}
}

// isTunnel matches tunnels, or all other requests if yes is false.
func isTunnel(yes bool) *accesslogv3.AccessLogFilter {
	header := isConnect()
	header.InvertMatch = !yes
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_HeaderFilter{
		HeaderFilter: &accesslogv3.HeaderFilter{Header: header},
	}}
}

func logTypeIsNot(t logdatav3.AccessLogType) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_LogTypeFilter{
		LogTypeFilter: &accesslogv3.LogTypeFilter{Types: []logdatav3.AccessLogType{t}, Exclude: true},
	}}
}

// rejectionTag ends the query in the tag of a call that may have been rejected.
const rejectionTag = callstats.RejectionMark + "%RESP(" + callstats.RejectionHeader + "):16%"

// markRejection returns the headers that mark a local reply as the [callstats.Rejection] with the name.
func markRejection(name string) []*corev3.HeaderValueOption {
	return []*corev3.HeaderValueOption{{Header: &corev3.HeaderValue{Key: callstats.RejectionHeader, Value: name}}}
}
