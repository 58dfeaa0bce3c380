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
	"github.com/fingerpost/fingerpost/xds/resources"
)

// clusterStats are the statistics of clusters and listeners that count what goes wrong. Envoy sends a statistic only
// once it has counted something, so a sidecar without trouble sends none of them.
var clusterStats = []string{
	`upstream_rq_retry.*`, `upstream_rq_timeout`, `upstream_rq_pending_overflow`,
	`upstream_cx_connect_(fail|timeout)`, `upstream_cx_overflow`, `upstream_cx_close_notify`,
	`http2\.keepalive_timeout`, `outlier_detection\.ejections_.*`, `ssl\.(connection_error|fail_.*)`,
	`update_rejected`, `init_fetch_timeout`, `lua\.errors`, `logs_dropped`,
	// Those of sidecars whose Envoy cannot count the calls of each method.
	`grpc\.(success|failure|total)`,
}

// managerStats are those of all clusters and of all listeners together.
const managerStats = `(cluster|listener)_manager\.([a-z_]+|[cl]ds\.(update_(attempt|success|failure)|version_text))`

// reportCalls lets Envoy send its statistics to the agent. Unless allStats is set, Envoy has only those of calls, of its
// connection to the agent and of what goes wrong: all statistics of 1,000 clusters would be 5 MB in each message, and
// 120 MB in Envoy.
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
			// What an agent misses of a total is in the next one.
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
			prefix(callstats.StatScope + "."), prefix(callstats.StatUptime),
			prefix("control_plane."), regex(managerStats), regex(`.*\.(` + strings.Join(clusterStats, "|") + `)`),
		},
	}}}
}

// histogramBins is the number of different latencies for which a histogram has room at first.
const histogramBins = 10

// buckets returns [callstats.Bounds] for a histogram in the unit.
func buckets(stat string, unit time.Duration) *metricsv3.HistogramBucketSettings {
	s := &metricsv3.HistogramBucketSettings{
		// The latencies of a method are close together. Envoy's 100 would take 15 kB for each method of a cluster.
		Bins:  wrapperspb.UInt32(histogramBins),
		Match: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: stat + "."}},
	}
	for _, seconds := range callstats.Bounds {
		// Rounded to a thousandth of the unit, since 0.0025 s is no exact number.
		s.Buckets = append(s.Buckets, math.Round(seconds*float64(time.Second/unit)*1000)/1000)
	}
	return s
}

// runtimeLayers returns the layers of the runtime, whose last value counts: /runtime_modify needs the admin layer.
func (o *Options) runtimeLayers() []*bootstrapv3.RuntimeLayer {
	_, pod, _ := strings.Cut(o.NodeID, "/")
	source := adsConfig()
	// An agent of an earlier release does not know the type and never answers.
	source.InitialFetchTimeout = durationpb.New(time.Second)
	return []*bootstrapv3.RuntimeLayer{
		{
			Name: "static",
			LayerSpecifier: &bootstrapv3.RuntimeLayer_StaticLayer{StaticLayer: &structpb.Struct{Fields: map[string]*structpb.Value{
				resources.RuntimeAccessLog: structpb.NewNumberValue(0),
				callstats.RuntimeTap:       structpb.NewNumberValue(0),
				// With the default, Envoy closes a connection on which many calls were cancelled
				// or reached their deadline, and so ends the application's other calls.
				"overload.premature_reset_total_stream_count": structpb.NewNumberValue(math.MaxUint32),
				// The timeout of a route returns DEADLINE_EXCEEDED. Clients retry after
				// UNAVAILABLE, and would repeat work that was done. Envoy 1.38 or newer.
				"envoy.reloadable_features.grpc_timeout_returns_deadline_exceeded": structpb.NewBoolValue(true),
			}}},
		},
		{
			Name: "agent",
			LayerSpecifier: &bootstrapv3.RuntimeLayer_RtdsLayer_{RtdsLayer: &bootstrapv3.RuntimeLayer_RtdsLayer{
				Name: callstats.RuntimeResource(pod), RtdsConfig: source,
			}},
		},
		{
			Name:           "admin",
			LayerSpecifier: &bootstrapv3.RuntimeLayer_AdminLayer_{AdminLayer: &bootstrapv3.RuntimeLayer_AdminLayer{}},
		},
	}
}
