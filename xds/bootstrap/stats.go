package bootstrap

import (
	"math"
	"strings"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	metricsv3 "github.com/envoyproxy/go-control-plane/envoy/config/metrics/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// clusterStats are the cluster and listener statistics that count errors. Envoy only sends statistics that have been
// used, so a healthy sidecar sends none of them.
var clusterStats = []string{
	`upstream_rq_retry.*`, `upstream_rq_timeout`, `upstream_rq_pending_overflow`,
	`upstream_cx_connect_(fail|timeout)`, `upstream_cx_overflow`, `upstream_cx_close_notify`,
	`http2\.keepalive_timeout`, `outlier_detection\.ejections_.*`, `ssl\.(connection_error|fail_.*)`,
	`update_rejected`, `init_fetch_timeout`, `lua\.errors`, `logs_dropped`,
	// For sidecars whose Envoy does not support per-method call metrics.
	`grpc\.(success|failure|total)`,
}

// managerStats matches the aggregate statistics of the cluster and listener managers.
const managerStats = `(cluster|listener)_manager\.([a-z_]+|[cl]ds\.(update_(attempt|success|failure)|version_text))`

// connectionStats matches the traffic of tunneled and passed-through connections; see [callstats.StatConnections].
const connectionStats = `cluster\.` + resources.TCPClusterPattern + `(` + clustername.RawSuffix + `)?` +
	`\.(` + callstats.StatOpen + `|` + callstats.StatSent + `|` + callstats.StatReceived + `)|` +
	`cluster\.tunnel[^.]*raw\.` + callstats.StatClosedLast

// reportCalls configures Envoy to send its statistics to the agent. Unless allStats is set, Envoy keeps only call
// metrics, control plane statistics and error counters. With 1,000 clusters, the full set would take 5 MB per message
// and 120 MB in Envoy.
func reportCalls(b *bootstrapv3.Bootstrap, allStats bool) {
	b.StatsFlushInterval = durationpb.New(callstats.FlushInterval)
	b.StatsEviction = &bootstrapv3.Bootstrap_StatsEvictionInterval{StatsEvictionInterval: durationpb.New(callstats.EvictionInterval)}
	b.StatsSinks = []*metricsv3.StatsSink{{
		Name: "envoy.stat_sinks.metrics_service",
		ConfigType: &metricsv3.StatsSink_TypedConfig{TypedConfig: pack(&metricsv3.MetricsServiceConfig{
			TransportApiVersion: corev3.ApiVersion_V3,
			GrpcService: &corev3.GrpcService{TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{
				EnvoyGrpc: &corev3.GrpcService_EnvoyGrpc{ClusterName: adsCluster},
			}},
			// Cumulative values let the agent recover from a missed flush.
			ReportCountersAsDeltas: wrapperspb.Bool(false),
			EmitTagsAsLabels:       true,
			HistogramEmitMode:      metricsv3.HistogramEmitMode_HISTOGRAM,
		})},
	}}
	b.StatsConfig = &metricsv3.StatsConfig{HistogramBucketSettings: []*metricsv3.HistogramBucketSettings{
		buckets(callstats.StatDurationCut, callstats.DurationCutUnit),
		buckets(callstats.StatDuration, callstats.DurationUnit),
	}}
	if allStats {
		return
	}
	b.Node.Metadata.Fields[resources.MetaStats] = structpb.NewStringValue("calls")
	prefix := func(p string) *matcherv3.StringMatcher {
		return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: p}}
	}
	regex := func(r string) *matcherv3.StringMatcher {
		return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: r}}}
	}
	b.StatsConfig.StatsMatcher = &metricsv3.StatsMatcher{StatsMatcher: &metricsv3.StatsMatcher_InclusionList{InclusionList: &matcherv3.ListStringMatcher{
		Patterns: []*matcherv3.StringMatcher{
			prefix(callstats.StatScope + "."), prefix(callstats.StatUptime), prefix(callstats.StatMemory),
			prefix("control_plane."), regex(managerStats), regex(`.*\.(` + strings.Join(clusterStats, "|") + `)`),
			regex(connectionStats),
		},
	}}}
}

// histogramBins is the initial capacity of a histogram, in distinct latency bins.
const histogramBins = 10

// buckets returns histogram settings with [callstats.Bounds] converted to the given unit.
func buckets(stat string, unit time.Duration) *metricsv3.HistogramBucketSettings {
	s := &metricsv3.HistogramBucketSettings{
		// A method's latencies are close together. Envoy's default of 100 bins would take 15 kB per method and cluster.
		Bins:  wrapperspb.UInt32(histogramBins),
		Match: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: stat + "."}},
	}
	for _, seconds := range callstats.Bounds {
		// Round to a thousandth of the unit, because values such as 0.0025 are not exact in floating point.
		s.Buckets = append(s.Buckets, math.Round(seconds*float64(time.Second/unit)*1000)/1000)
	}
	return s
}

// runtimeLayers returns the runtime layers. Later layers override earlier ones. /runtime_modify requires the admin
// layer.
func (o *Options) runtimeLayers() []*bootstrapv3.RuntimeLayer {
	_, pod, _ := strings.Cut(o.NodeID, "/")
	return []*bootstrapv3.RuntimeLayer{
		{
			Name: "static",
			LayerSpecifier: &bootstrapv3.RuntimeLayer_StaticLayer{StaticLayer: &structpb.Struct{Fields: map[string]*structpb.Value{
				resources.RuntimeAccessLog: structpb.NewNumberValue(0),
				callstats.RuntimeTap:       structpb.NewNumberValue(0),
				// By default, Envoy closes a connection after many calls on it are canceled or time out, which also
				// fails the application's other calls.
				"overload.premature_reset_total_stream_count": structpb.NewNumberValue(math.MaxUint32),
				// Report a route timeout as DEADLINE_EXCEEDED. Clients retry on UNAVAILABLE and would repeat completed
				// work. Requires Envoy 1.38 or later. An Envoy without the feature logs a stack trace for a boolean or a
				// number, but ignores a string.
				"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded": structpb.NewStringValue("1"),
			}}},
		},
		rtdsLayer("agent", callstats.RuntimeResource(pod)),
		{
			Name:           "admin",
			LayerSpecifier: &bootstrapv3.RuntimeLayer_AdminLayer_{AdminLayer: &bootstrapv3.RuntimeLayer_AdminLayer{}},
		},
	}
}

func rtdsLayer(name, resource string) *bootstrapv3.RuntimeLayer {
	source := adsConfig()
	// Every runtime value has a default, so a sidecar need not wait for an agent that is down.
	source.InitialFetchTimeout = durationpb.New(time.Second)
	return &bootstrapv3.RuntimeLayer{
		Name: name,
		LayerSpecifier: &bootstrapv3.RuntimeLayer_RtdsLayer_{RtdsLayer: &bootstrapv3.RuntimeLayer_RtdsLayer{
			Name: resource, RtdsConfig: source,
		}},
	}
}
