package envoy

import (
	"net/http"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	logdatav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// methodPath is the path of a call without its query, in which Connect sends the message of a GET request.
const methodPath = "%PATH(NQ:PATH):320%"

// responseTag holds the Envoy format strings for a [callstats.ResponseTag].
var responseTag = callstats.ResponseTag{
	Code:          "%RESPONSE_CODE%",
	TrailerStatus: "%TRAILER(grpc-status):3%",
	HeaderStatus:  "%RESP(grpc-status):3%",
	OriginalPath:  "%REQ(" + originalPathHeader + "):1%",
	ContentType:   "%RESP(content-type):17%",
}

// reportCallsV4 is [reportCalls] from bootstrap version 4. The filters only separate the requests that name a method
// from those that do not. The agent decides how a call ended, from its response.
//
// For a successful gRPC call, the filters of the other loggers evaluate only their first condition.
func reportCallsV4(m *hcmv3.HttpConnectionManager, o ListenerOptions) {
	if o.Features.ReportsSlowCalls {
		m.AccessLog = append(m.AccessLog, callLogsV5(o.Features)...)
	} else {
		m.AccessLog = append(m.AccessLog, callLogV4())
	}
	if !o.CallStats {
		return
	}
	const ok = accesslogv3.GrpcStatusFilter_OK
	tag := callTag
	if o.Features.FallsBack && o.isRedirected {
		tag.Flags += originalTag // empty for other calls, so that all listeners share their counters
	}
	succeeded, failed, connect, plain, open := tag, tag, tag, tag, tag
	succeeded.Code = "0" // GRPC_STATUS_NUMBER is empty for gRPC-Web
	failed.Path = responseTag.AppendTo(methodPath)
	connect.Code, connect.Path = "HTTP %RESPONSE_CODE%", failed.Path
	plain.Code, plain.Path = "%RESPONSE_CODE%", ""
	open.Code, open.Flags, open.Path = "%RESPONSE_CODE%", "", methodPath
	if o.Features.MarksRejections {
		failed.Path += rejectionTag
		connect.Path, plain.Path = failed.Path, "?"+rejectionTag
	}
	m.AccessLog = append(m.AccessLog,
		// A server that transcodes JSON itself may add grpc-status to its responses, whose paths are unbounded.
		statsLogger(allOf(statusIs(ok), contentIsGRPC(true)), timedCounter(succeeded, statsv3.Config_Histogram_Microseconds)),
		statsLogger(allOf(statusIsNot(ok), contentIsGRPC(true)), timedCounter(failed, statsv3.Config_Histogram_Milliseconds)),
		statsLogger(allOf(contentIsGRPC(false), isConnectCall(true)), timedCounter(connect, statsv3.Config_Histogram_Milliseconds)),
		statsLogger(allOf(contentIsGRPC(false), isConnectCall(false)), statsConfig(statistic(callstats.StatHTTP, plain))),
	)
	const periodic = logdatav3.AccessLogType_DownstreamPeriodic
	for _, l := range m.AccessLog {
		if and := l.Filter.GetAndFilter(); and != nil {
			and.Filters = append(and.Filters, logTypeIsNot(periodic))
		} else {
			l.Filter = allOf(l.Filter, logTypeIsNot(periodic))
		}
	}
	isOpen := logTypeIsNot(periodic)
	isOpen.GetLogTypeFilter().Exclude = false
	m.AccessLog = append(m.AccessLog, statsLogger(allOf(isOpen, anyOf(contentIsGRPC(true), isConnectCall(true))),
		statsConfig(statistic(callstats.StatOpenCalls, open))))

	interval := callstats.OpenCallInterval
	if o.CounterLog {
		interval = callstats.FlushInterval // each open call costs a log entry
	}
	m.AccessLogOptions = &hcmv3.HttpConnectionManager_HcmAccessLogOptions{AccessLogFlushInterval: duration(interval)}
	replaceStatsLoggers(m.AccessLog, o)
}

// callLogV4 is [callLog] from bootstrap version 4. It omits the gRPC-Web calls whose status is in the body, and its
// sampling does not depend on x-request-id.
func callLogV4() *accesslogv3.AccessLog {
	failed := allOf(statusIsNot(accesslogv3.GrpcStatusFilter_OK), hasFailedV4())
	return grpcLogger(anyOf(failed, isSampledV4()), callLogConfigV4())
}

func isSampledV4() *accesslogv3.AccessLogFilter {
	sampled := isSampled()
	sampled.GetRuntimeFilter().UseIndependentRandomness = true
	return sampled
}

// hasFailedV4 matches the failures among the requests whose gRPC status is not OK.
func hasFailedV4() *accesslogv3.AccessLogFilter {
	tooManyRequests := codeIsAtLeast(http.StatusTooManyRequests)
	tooManyRequests.GetStatusCodeFilter().Comparison.Op = accesslogv3.ComparisonFilter_EQ
	// Envoy infers UNKNOWN from the HTTP status 200.
	hasStatus := anyOf(headerIs("content-type", matchPrefix("application/grpc-web"), false),
		statusIsNot(accesslogv3.GrpcStatusFilter_UNKNOWN))
	return anyOf(allOf(contentIsGRPC(true), hasStatus), codeIsAtLeast(500), tooManyRequests, hasFlag())
}

func callLogConfigV4() *grpclogv3.HttpGrpcAccessLogConfig {
	return &grpclogv3.HttpGrpcAccessLogConfig{
		CommonConfig:                    agentLog(callstats.AccessLogName),
		AdditionalRequestHeadersToLog:   []string{"grpc-timeout", "connect-timeout-ms", "content-type"},
		AdditionalResponseHeadersToLog:  []string{"grpc-status", "grpc-message", "content-type"},
		AdditionalResponseTrailersToLog: []string{"grpc-status", "grpc-message"},
	}
}

func grpcLogger(filter *accesslogv3.AccessLogFilter, config *grpclogv3.HttpGrpcAccessLogConfig) *accesslogv3.AccessLog {
	return &accesslogv3.AccessLog{
		Name:       GRPCAccessLog,
		Filter:     filter,
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: pack(config)},
	}
}

// isConnectCall matches the requests whose path names a method, or all other requests if yes is false. Only the path
// identifies a unary Connect call: its content type can be application/json, and its other headers are optional.
func isConnectCall(yes bool) *accesslogv3.AccessLogFilter {
	return headerIs(":path", &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{
		SafeRegex: &matcherv3.RegexMatcher{Regex: callstats.ConnectPath + `(\?.*)?`},
	}}, yes)
}

// headerIs matches the requests whose header matches value, or all other requests if yes is false.
func headerIs(name string, value *matcherv3.StringMatcher, yes bool) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_HeaderFilter{
		HeaderFilter: &accesslogv3.HeaderFilter{Header: &routev3.HeaderMatcher{
			Name:                      name,
			HeaderMatchSpecifier:      &routev3.HeaderMatcher_StringMatch{StringMatch: value},
			InvertMatch:               !yes,
			TreatMissingHeaderAsEmpty: true,
		}},
	}}
}
