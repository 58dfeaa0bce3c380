package envoy

import (
	"math"
	"net/http"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// agentCluster is the name of the agent's cluster in the bootstrap.
const agentCluster = "fingerpost"

// urgentFlushInterval is how long a failed or slow call waits before it is sent to the agent. A timer of 100 ms would
// take almost half of an idle sidecar's CPU time, and a smaller buffer instead would cost 7% more while all calls fail.
const urgentFlushInterval = 300 * time.Millisecond

// callLogs returns the access logs that send failed and slow calls to the agent, as well as the retries and hedges of gRPC
// libraries, and the percentage [callstats.RuntimeTap] of the other calls. Samples of successful gRPC calls have their own
// logger, which sends fewer messages. No call matches both loggers.
func callLogs() []*accesslogv3.AccessLog {
	const ok = accesslogv3.GrpcStatusFilter_OK
	isSlow := durationIs(accesslogv3.ComparisonFilter_GE, callstats.RuntimeSlowFrom, math.MaxUint32)
	isFast := durationIs(accesslogv3.ComparisonFilter_LE, callstats.RuntimeFastUpTo, math.MaxUint32-1)
	config := &grpclogv3.HttpGrpcAccessLogConfig{
		CommonConfig:                  agentLog(callstats.AccessLogName),
		AdditionalRequestHeadersToLog: []string{"grpc-timeout", "connect-timeout-ms", "content-type"},
		// A trailers-only response carries its status in the headers.
		AdditionalResponseHeadersToLog:  []string{"grpc-status", "grpc-message", "content-type"},
		AdditionalResponseTrailersToLog: []string{"grpc-status", "grpc-message"},
	}
	samples := grpcLogger(allOf(isSampled(), statusIs(ok), isFast, isLaterAttempt(false)), config)
	config.CommonConfig.BufferFlushInterval = duration(urgentFlushInterval)
	config.AdditionalResponseHeadersToLog = append(config.AdditionalResponseHeadersToLog, callstats.RejectionHeader)
	config.AdditionalRequestHeadersToLog = append(config.AdditionalRequestHeadersToLog, callstats.PreviousAttemptsHeader)
	isUrgent := anyOf(allOf(statusIsNot(ok), anyOf(hasFailed(), isSampled())), isSlow, isLaterAttempt(true))
	urgent := grpcLogger(isUrgent, config)
	return []*accesslogv3.AccessLog{urgent, samples}
}

// isLaterAttempt matches the calls with [callstats.PreviousAttemptsHeader], or all other calls if yes is false.
func isLaterAttempt(yes bool) *accesslogv3.AccessLogFilter {
	isEmpty := &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{}}
	return headerIs(callstats.PreviousAttemptsHeader, isEmpty, !yes)
}

// isSampled matches the percentage [callstats.RuntimeTap] of all calls.
func isSampled() *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_RuntimeFilter{
		RuntimeFilter: &accesslogv3.RuntimeFilter{
			RuntimeKey:               callstats.RuntimeTap,
			PercentSampled:           &typev3.FractionalPercent{},
			UseIndependentRandomness: true, // otherwise x-request-id decides
		},
	}}
}

// hasFailed matches the failures among the requests whose gRPC status is not OK. It omits the gRPC-Web calls whose
// status is in the body.
func hasFailed() *accesslogv3.AccessLogFilter {
	// Envoy infers UNKNOWN from the HTTP status 200.
	hasStatus := anyOf(headerIs("content-type", matchPrefix("application/grpc-web"), false),
		statusIsNot(accesslogv3.GrpcStatusFilter_UNKNOWN))
	return anyOf(allOf(contentIsGRPC(true), hasStatus), codeIsAtLeast(500), codeIs(http.StatusTooManyRequests), hasFlag(), wasCut(""))
}

func grpcLogger(filter *accesslogv3.AccessLogFilter, config *grpclogv3.HttpGrpcAccessLogConfig) *accesslogv3.AccessLog {
	return &accesslogv3.AccessLog{
		Name:       GRPCAccessLog,
		Filter:     filter,
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: pack(config)},
	}
}

// agentLog returns the configuration of an access log that is sent to the agent.
func agentLog(name string) *grpclogv3.CommonGrpcAccessLogConfig {
	return &grpclogv3.CommonGrpcAccessLogConfig{
		LogName:             name,
		TransportApiVersion: corev3.ApiVersion_V3,
		BufferFlushInterval: duration(500 * time.Millisecond),
		GrpcService: &corev3.GrpcService{TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{
			EnvoyGrpc: &corev3.GrpcService_EnvoyGrpc{ClusterName: agentCluster},
		}},
	}
}
