package envoy

import (
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// addTunnelLog makes the inbound connection manager list its open tunnels on request; see [callstats.TunnelLogName].
// Envoy authorizes a tunnel only when it opens.
func addTunnelLog(m *hcmv3.HttpConnectionManager) {
	m.AccessLog = append(m.AccessLog, tunnelLog(datav3.AccessLogType_DownstreamPeriodic, isTunnel(true)))
	m.AccessLogOptions.AccessLogFlushInterval = duration(callstats.TunnelLogInterval)
}

func tunnelLog(periodic datav3.AccessLogType, conditions ...*accesslogv3.AccessLogFilter) *accesslogv3.AccessLog {
	isOpen := &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_LogTypeFilter{
		LogTypeFilter: &accesslogv3.LogTypeFilter{Types: []datav3.AccessLogType{periodic}},
	}}
	isRequested := &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_RuntimeFilter{
		RuntimeFilter: &accesslogv3.RuntimeFilter{
			RuntimeKey:               callstats.RuntimeTunnelLog,
			PercentSampled:           &typev3.FractionalPercent{},
			UseIndependentRandomness: true,
		},
	}}
	config := &grpclogv3.HttpGrpcAccessLogConfig{CommonConfig: agentLog(callstats.TunnelLogName)}
	config.CommonConfig.FilterStateObjectsToLog = []string{namesState}
	return &accesslogv3.AccessLog{
		Name:       GRPCAccessLog,
		Filter:     allOf(append([]*accesslogv3.AccessLogFilter{isOpen, isRequested}, conditions...)...),
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: pack(config)},
	}
}
