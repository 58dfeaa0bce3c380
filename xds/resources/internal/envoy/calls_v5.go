package envoy

import (
	"math"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
)

// urgentFlushInterval is how long a failed or slow call waits before it is sent to the agent.
const urgentFlushInterval = 100 * time.Millisecond

// quietFlushInterval replaces it from version 6, because that timer takes almost half of an idle sidecar's CPU time.
// A smaller buffer instead of a timer would cost 7% more while all calls fail.
const quietFlushInterval = 300 * time.Millisecond

// callLogsV5 replaces [callLogV4] from bootstrap version 5, and also reports slow calls. Samples of successful gRPC calls
// have their own logger, which sends fewer messages. No call matches both loggers.
func callLogsV5(f bootstrapversion.Features) []*accesslogv3.AccessLog {
	const ok = accesslogv3.GrpcStatusFilter_OK
	isSlow := durationIs(accesslogv3.ComparisonFilter_GE, callstats.RuntimeSlowFrom, math.MaxUint32)
	isFast := durationIs(accesslogv3.ComparisonFilter_LE, callstats.RuntimeFastUpTo, math.MaxUint32-1)
	config := callLogConfigV4()
	samples := grpcLogger(allOf(isSampledV4(), statusIs(ok), isFast), config)
	config.CommonConfig.BufferFlushInterval = duration(urgentFlushInterval)
	if f.QuietTimers {
		config.CommonConfig.BufferFlushInterval = duration(quietFlushInterval)
	}
	config.AdditionalResponseHeadersToLog = append(config.AdditionalResponseHeadersToLog, callstats.RejectionHeader)
	urgent := grpcLogger(anyOf(allOf(statusIsNot(ok), anyOf(hasFailedV4(), isSampledV4())), isSlow), config)
	return []*accesslogv3.AccessLog{urgent, samples}
}

// durationIs compares a call's duration, in whole milliseconds, with a runtime value.
func durationIs(op accesslogv3.ComparisonFilter_Op, key string, byDefault uint32) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_DurationFilter{
		DurationFilter: &accesslogv3.DurationFilter{Comparison: &accesslogv3.ComparisonFilter{
			Op:    op,
			Value: &corev3.RuntimeUInt32{DefaultValue: byDefault, RuntimeKey: key},
		}},
	}}
}
