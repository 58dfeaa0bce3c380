package envoy

import (
	"cmp"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	predicatev3 "github.com/envoyproxy/go-control-plane/envoy/config/common/matcher/v3"
	logdatav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/ejection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// clusterOutlierDetection adapts [outlierDetection] to the calls of a plan.
func clusterOutlierDetection(plan *endpoints.Plan, p nodecache.Policy) *clusterv3.OutlierDetection {
	if plan.AnyProtocol && plan.Ref.Kind != clustername.RouteBackend {
		p.Keepalive, p.HedgeDelay = 0, 0 // the cluster has no gRPC calls, and a closed HTTP/1.1 connection is not a missed ping
	}
	d := outlierDetection(&p)
	if p.HedgeDelay > 0 && p.OutlierFailures == 0 {
		ejectByPercentage(d)
	}
	return d
}

// outlierDetection ejects an endpoint after consecutive connection failures. Envoy also counts stream resets; see
// package [ejection]. Any number of endpoints can be ejected, so that the last working pod gets all calls
// even if it is demoted. If all are ejected, Envoy's panic mode uses all of them.
func outlierDetection(p *nodecache.Policy) *clusterv3.OutlierDetection {
	failures, enforced := cmp.Or(p.OutlierFailures, 5), uint32(100)
	switch {
	case p.NoOutliers:
		failures, enforced = 5, 0
	case p.OutlierFailures == 0 && p.HedgeDelay > 0:
		// Envoy counts each hedged attempt as a failure, and a short pause must not eject a pod.
		failures = 100
	case p.OutlierFailures == 0 && p.Keepalive > 0:
		// The kernel still accepts connections for a stopped process, and each one would reset the failure count.
		failures = 1
	}
	return &clusterv3.OutlierDetection{
		SplitExternalLocalOriginErrors:         true,
		ConsecutiveLocalOriginFailure:          number(failures),
		EnforcingConsecutiveLocalOriginFailure: number(enforced),
		EnforcingLocalOriginSuccessRate:        number(0),
		EnforcingConsecutive_5Xx:               number(0),
		EnforcingConsecutiveGatewayFailure:     number(0),
		EnforcingSuccessRate:                   number(0),
		EnforcingFailurePercentage:             number(0),
		EnforcingFailurePercentageLocalOrigin:  number(0),
		Interval:                               duration(5 * time.Second),
		BaseEjectionTime:                       duration(10 * time.Second),
		MaxEjectionTime:                        duration(time.Minute),
		MaxEjectionPercent:                     number(100),
		AlwaysEjectOneHost:                     no(),
	}
}

// ejectByPercentage also ejects an endpoint on which every attempt failed for a second. With hedging, the threshold for
// consecutive failures is too high for a quiet client. An attempt that gets a connection counts as a success.
func ejectByPercentage(d *clusterv3.OutlierDetection) {
	d.Interval = duration(time.Second)
	d.EnforcingFailurePercentageLocalOrigin = d.GetEnforcingConsecutiveLocalOriginFailure()
	d.FailurePercentageThreshold = number(100)
	d.FailurePercentageRequestVolume = number(2)
	d.FailurePercentageMinimumHosts = number(1)
}

// alwaysEject switches to a detector that the lease does not suspend. It is for tunnels, of which Envoy counts only the
// failures to connect.
func alwaysEject(d *clusterv3.OutlierDetection) {
	d.SplitExternalLocalOriginErrors = false
	d.Consecutive_5Xx = d.GetConsecutiveLocalOriginFailure()
	d.EnforcingConsecutive_5Xx = d.GetEnforcingConsecutiveLocalOriginFailure()
}

// markRefused sets dynamic metadata for [connectionFailureLog] if a server's sidecar could not reach its application. It is
// the code of refusedFilter, in the route tables of mTLS sidecars.
const (
	refusedFilter = "fingerpost.refused"

	refusedNamespace, refusedKey = "fingerpost", "refused"

	markRefused = `function envoy_on_response(call)
  if call:headers():get("` + RetryHeader + `") then
    call:streamInfo():dynamicMetadata():set("` + refusedNamespace + `", "` + refusedKey + `", true)
  end
end`
)

// ejectRefusing ejects an endpoint whose sidecar responds with [RetryHeader], like one that refuses connections. Envoy
// does not apply the matcher to a gRPC status, so it also counts an application's immediate UNAVAILABLE and
// DEADLINE_EXCEEDED. Clusters that retry all such calls therefore do without ejection.
func ejectRefusing(c *clusterv3.Cluster, options *upstreamv3.HttpProtocolOptions) {
	d, budget := c.GetOutlierDetection(), c.GetCircuitBreakers().GetThresholds()[0].GetRetryBudget()
	neverRetries := options.GetRetryPolicy() != nil && options.GetRetryPolicy().GetNumRetries().GetValue() == 0
	if d == nil || budget.GetMinRetryConcurrency().GetValue() != minBudget && !neverRetries {
		return
	}
	d.ConsecutiveGatewayFailure = d.GetConsecutiveLocalOriginFailure()
	d.EnforcingConsecutiveGatewayFailure = d.GetEnforcingConsecutiveLocalOriginFailure()
	options.OutlierDetection = &upstreamv3.HttpProtocolOptions_OutlierDetection{
		ErrorMatcher: &predicatev3.MatchPredicate{Rule: &predicatev3.MatchPredicate_HttpResponseHeadersMatch{
			HttpResponseHeadersMatch: &predicatev3.HttpHeadersMatch{Headers: hasRetryHeader()},
		}},
	}
	addUpstreamFilter(options, httpFilter(refusedFilter, &luav3.Lua{}))
}

func lostItsConnection() *accesslogv3.AccessLogFilter {
	isTrue := &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_BoolMatch{BoolMatch: true}}
	failed := anyOf(hasFlag("UF", "UC"), metadataIs(refusedNamespace, refusedKey, isTrue), allOf(hasFlag("UR"), wasCut("UC")))
	return allOf(failed, logTypeIsNot(logdatav3.AccessLogType_DownstreamPeriodic))
}

// connectionFailureLog returns the access log [ejection.LogName]. It is not buffered, because more calls may fail until
// the agent has reacted. The agent finds failures that a retry hides in the statistics: the router's log of attempts would
// copy the headers of every response, which adds 2.4% to the instructions per call.
func connectionFailureLog() *accesslogv3.AccessLog {
	enabled := isSampled()
	enabled.GetRuntimeFilter().RuntimeKey = ejection.RuntimeReachable
	config := &grpclogv3.HttpGrpcAccessLogConfig{CommonConfig: agentLog(ejection.LogName)}
	config.CommonConfig.BufferSizeBytes, config.CommonConfig.BufferFlushInterval = number(0), duration(time.Minute)
	return &accesslogv3.AccessLog{
		Name:       GRPCAccessLog,
		Filter:     allOf(lostItsConnection(), enabled),
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: pack(config)},
	}
}
