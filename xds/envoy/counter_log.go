package envoy

import (
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	tracingv3 "github.com/envoyproxy/go-control-plane/envoy/type/tracing/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// replaceStatsLoggers implements [ListenerOptions.CounterLog]. It turns each stats logger into a gRPC access logger with
// the same filter and tag, so that both count the same events.
func replaceStatsLoggers(loggers []*accesslogv3.AccessLog, o ListenerOptions) {
	for _, l := range loggers {
		var stats statsv3.Config
		if !o.CounterLog || l.GetTypedConfig().UnmarshalTo(&stats) != nil {
			continue
		}
		counter := stats.GetCounters()[0].GetStat()
		config := counterLog(stats.GetStatsScope().GetPrefix()+"."+counter.GetName(), counter.GetTags()[0].GetValueFormat())
		l.Name, l.ConfigType = GRPCAccessLog, &accesslogv3.AccessLog_TypedConfig{TypedConfig: pack(config)}
	}
}

// counterLog returns the logger for one counter of [callstats.CounterLogName]. It also serves TCP proxies, so that they
// need no further extension.
func counterLog(name, tagFormat string) *grpclogv3.HttpGrpcAccessLogConfig {
	common := agentLog(callstats.CounterLogName)
	common.CustomTags = []*tracingv3.CustomTag{{Tag: name, Type: &tracingv3.CustomTag_Value{Value: tagFormat}}}
	if name == callstats.StatConnections {
		// The agent ignores the bytes of a cluster without connections, so the entry must not arrive after them.
		common.BufferSizeBytes = number(1)
	}
	return &grpclogv3.HttpGrpcAccessLogConfig{CommonConfig: common}
}
