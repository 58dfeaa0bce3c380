package envoy

import (
	"fmt"
	"strings"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	logdatav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// callTag holds the Envoy format strings for a [callstats.CallTag].
var callTag = callstats.CallTag{
	Code:    "%GRPC_STATUS_NUMBER%",
	Flags:   "%RESPONSE_FLAGS%",
	Owner:   "%UPSTREAM_METADATA(" + callstats.EndpointMetadata + ":" + callstats.EndpointOwner + ")%",
	Cluster: "%UPSTREAM_CLUSTER_RAW%",
	Path:    "%REQ(:PATH):320%", // longer paths are not methods and could exhaust the sidecar's memory
}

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

// reportCalls adds the access loggers that report an outbound connection manager's calls to the agent; see package
// callstats. The filters only separate the requests that name a method from those that do not. The agent decides how a
// call ended, from its response.
//
// For a successful gRPC call, the filters of the other loggers evaluate only their first condition.
func reportCalls(m *hcmv3.HttpConnectionManager, o ListenerOptions) {
	m.AccessLog = append(m.AccessLog, callLogs()...)
	if !o.CallStats {
		return
	}
	const ok = accesslogv3.GrpcStatusFilter_OK
	tag, mayBeCut := callTag, callTag
	mayBeCut.Flags += cutTag
	if o.isRedirected { // the tag is empty for other calls, so that all listeners share their counters
		tag.Flags += originalTag
		mayBeCut.Flags += originalTag
	}
	succeeded, open := tag, tag
	failed, connect, plain := mayBeCut, mayBeCut, mayBeCut
	succeeded.Code = "0" // GRPC_STATUS_NUMBER is empty for gRPC-Web
	failed.Path = responseTag.AppendTo(methodPath) + rejectionTag
	connect.Code, connect.Path = "HTTP %RESPONSE_CODE%", failed.Path
	plain.Code, plain.Path = "%RESPONSE_CODE%", "?"+rejectionTag
	open.Code, open.Flags, open.Path = "%RESPONSE_CODE%", "", methodPath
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

func statsLogger(filter *accesslogv3.AccessLogFilter, config *statsv3.Config) *accesslogv3.AccessLog {
	return &accesslogv3.AccessLog{
		Name:       StatsAccessLog,
		Filter:     filter,
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: pack(config)},
	}
}

// timedCounter returns the configuration for a call counter with a duration histogram.
//
// Microseconds are only for successful calls. A failed call may end before its last byte is sent, because the caller
// gave up or the response arrived early. COMMON_DURATION would then make Envoy log an error.
func timedCounter(tag callstats.CallTag, unit statsv3.Config_Histogram_Unit) *statsv3.Config {
	format, name := "%DURATION%", callstats.StatDurationCut
	if unit == statsv3.Config_Histogram_Microseconds {
		format, name = "%COMMON_DURATION(DS_RX_BEG:DS_TX_END:us)%", callstats.StatDuration
	}
	c := statsConfig(statistic(callstats.StatTotal, tag))
	c.Histograms = []*statsv3.Config_Histogram{{Unit: unit, ValueFormat: format, Stat: statistic(name, tag)}}
	return c
}

// statsConfig returns the configuration for a call counter. All of a sidecar's loggers and listeners share its limits.
func statsConfig(counter *statsv3.Config_Stat) *statsv3.Config {
	return &statsv3.Config{
		StatsScope: &typev3.Scope{
			Prefix: callstats.StatScope, SharingName: callstats.StatScope, EnableEviction: true,
			MaxCounters: number(callstats.MaxSeries), MaxHistograms: number(callstats.MaxHistograms),
		},
		Counters: []*statsv3.Config_Counter{{ValueFixed: wrapperspb.UInt64(1), Stat: counter}},
	}
}

func statistic(name string, tag fmt.Stringer) *statsv3.Config_Stat {
	return &statsv3.Config_Stat{
		Name: strings.TrimPrefix(name, callstats.StatScope+"."),
		Tags: []*statsv3.Config_Tag{{Name: callstats.TagCall, ValueFormat: tag.String()}},
	}
}
