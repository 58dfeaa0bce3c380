package envoy

import (
	"math"
	"slices"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	streamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stream/v3"
	transcoderv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/grpc_json_transcoder/v3"
	grpcstatsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/grpc_stats/v3"
	routerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	casev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/header_formatters/preserve_case/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Names of Envoy filters and related extensions.
const (
	ConnectionManager = "envoy.filters.network.http_connection_manager"
	OnDemandFilter    = "envoy.filters.http.on_demand"
	SessionFilter     = "envoy.filters.http.stateful_session"
	TranscoderFilter  = "envoy.filters.http.grpc_json_transcoder"
	StatsFilter       = "envoy.filters.http.grpc_stats"
	RouterFilter      = "envoy.filters.http.router"
	StdoutAccessLog   = "envoy.access_loggers.stdout"
	StatsAccessLog    = "envoy.access_loggers.stats"
	GRPCAccessLog     = "envoy.access_loggers.http_grpc"
	CaseFormatter     = "envoy.http.stateful_header_formatters.preserve_case"
)

// RuntimeAccessLog is the runtime key that enables the access log. Its value is the percentage of calls to log, 0 by
// default.
const RuntimeAccessLog = "fingerpost.access_log"

// Header limits, set high enough that no application reaches them.
const (
	maxHeaders   = math.MaxUint16
	maxHeadersKb = 8192 // Envoy's maximum
)

// ListenerOptions selects the variant of a sidecar's listener.
type ListenerOptions struct {
	OnDemand bool     // the client fetches its clusters on demand
	Tracing  *Tracing // nil disables tracing
	// CallStats is set if Envoy supports per-method call metrics. Otherwise calls are counted per cluster.
	CallStats bool
	// CounterLog replaces the stats logger, which Envoy marks as a work in progress, with an access log that the agent
	// counts.
	CounterLog bool
	// FewStats is set if the bootstrap discards the router's statistics; see [dropRouterStats].
	FewStats bool

	isRedirected bool // the listener takes redirected calls
}

// EgressListener returns the listener to which an application sends its calls.
func EgressListener(name, host string, port uint16, o ListenerOptions) *listenerv3.Listener {
	return outboundListener(name, host, port, keepEndings(egressManager(o), outboundCalls))
}

// outboundListener returns a listener for the pod's own application, which never sheds load.
func outboundListener(name, host string, port uint16, filters []*listenerv3.Filter) *listenerv3.Listener {
	l := listener(name, host, port, filters...)
	l.BypassOverloadManager = true
	return l
}

func listener(name, host string, port uint16, filters ...*listenerv3.Filter) *listenerv3.Listener {
	return &listenerv3.Listener{
		Name:             name,
		Address:          tcpAddress(host, port),
		TrafficDirection: corev3.TrafficDirection_OUTBOUND,
		// With SO_REUSEPORT, a second sidecar on the same address, as with two host-network pods, would silently
		// receive some of the calls.
		EnableReusePort: no(),
		// An application has a few long-lived connections, so balance them exactly across workers.
		ConnectionBalanceConfig: &listenerv3.Listener_ConnectionBalanceConfig{
			BalanceType: &listenerv3.Listener_ConnectionBalanceConfig_ExactBalance_{
				ExactBalance: &listenerv3.Listener_ConnectionBalanceConfig_ExactBalance{},
			},
		},
		FilterChains: []*listenerv3.FilterChain{{Filters: filters}},
	}
}

func egressManager(o ListenerOptions) *hcmv3.HttpConnectionManager {
	// The transcoder is enabled per route, together with its descriptors, because routes may change but the listener
	// must not.
	transcoder := httpFilter(TranscoderFilter, &transcoderv3.GrpcJsonTranscoder{
		DescriptorSet: &transcoderv3.GrpcJsonTranscoder_ProtoDescriptorBin{ProtoDescriptorBin: []byte{}},
	})
	transcoder.Disabled = true
	m := &hcmv3.HttpConnectionManager{
		CodecType:                  hcmv3.HttpConnectionManager_AUTO,
		StatPrefix:                 Egress,
		RouteSpecifier:             &hcmv3.HttpConnectionManager_Rds{Rds: &hcmv3.Rds{RouteConfigName: Egress}},
		HttpFilters:                []*hcmv3.HttpFilter{transcoder, router(true)},
		StreamIdleTimeout:          duration(0),
		AccessLog:                  []*accesslogv3.AccessLog{accessLog()},
		ServerHeaderTransformation: hcmv3.HttpConnectionManager_PASS_THROUGH,
		SkipXffAppend:              true,
	}
	o.Tracing.addTo(m)
	addFilter := func(f *hcmv3.HttpFilter) { m.HttpFilters = slices.Insert(m.HttpFilters, len(m.HttpFilters)-1, f) }
	if o.OnDemand {
		addFilter(onDemandFilter())
		explainAgentTimeout(m)
	}
	addFilter(sessionFilter())
	if !o.CallStats {
		// This must follow the on-demand filter, or the first call to each cluster would not be counted.
		addFilter(httpFilter(StatsFilter, &grpcstatsv3.FilterConfig{
			// With per-method statistics, a caller could exhaust the sidecar's memory by inventing names.
			PerMethodStatSpecifier: &grpcstatsv3.FilterConfig_StatsForAllMethods{StatsForAllMethods: no()},
		}))
	}
	pinLimits(m)
	m.Http2ProtocolOptions.InitialStreamWindowSize = number(loopbackWindow)
	reportCalls(m, o)
	waitForBlockedCaller(m)
	isolateInvalidMessages(m.Http2ProtocolOptions, maxHeadersKb)
	allowUpgrades(m)
	// A gateway passes its client's certificate in this header. A server's mTLS sidecar replaces it.
	m.ForwardClientCertDetails = hcmv3.HttpConnectionManager_ALWAYS_FORWARD_ONLY
	if o.FewStats {
		dropRouterStats(m)
	}
	m.AccessLog = append(m.AccessLog, connectionFailureLog())
	reportAbandonedRetries(m)
	explainShedding(m, o)
	return m
}

// pingCaller closes the HTTP/2 connections of a caller that has stopped responding, which cancels its calls.
// A server's own keepalive cannot notice that, because the sidecar responds to its pings. The timeout is gRPC's default.
func pingCaller(m *hcmv3.HttpConnectionManager) {
	m.Http2ProtocolOptions.ConnectionKeepalive = &corev3.KeepaliveSettings{
		Interval: duration(10 * time.Second),
		Timeout:  duration(20 * time.Second),
	}
}

// waitForBlockedCaller replaces [pingCaller] for the pod's own application. Some libraries answer pings on a thread that
// also computes, and Envoy pings whether or not a call is open. An application that exits closes its connections.
func waitForBlockedCaller(m *hcmv3.HttpConnectionManager) {
	m.Http2ProtocolOptions.ConnectionKeepalive = &corev3.KeepaliveSettings{
		Interval: duration(time.Minute),
		Timeout:  duration(30 * time.Minute),
	}
}

// allowUpgrades passes on the HTTP/1.1 upgrades of Kubernetes and Docker streams, in addition to WebSocket. Envoy has
// no wildcard, and responds with 403 to any other upgrade but h2c. The offer of TLS (RFC 2817), which Apache HttpClient
// adds to ordinary requests, is dropped instead.
func allowUpgrades(m *hcmv3.HttpConnectionManager) {
	for _, protocol := range []string{"spdy/3.1", "tcp"} {
		m.UpgradeConfigs = append(m.UpgradeConfigs, &hcmv3.HttpConnectionManager_UpgradeConfig{UpgradeType: protocol})
	}
	m.HttpProtocolOptions.IgnoreHttp_11Upgrade = []*matcherv3.StringMatcher{matchPrefix("TLS/")}
}

// dropRouterStats disables the per-cluster HTTP status and response time statistics. The router builds their names on
// every call, even if the bootstrap discards them.
func dropRouterStats(m *hcmv3.HttpConnectionManager) {
	m.HttpFilters[len(m.HttpFilters)-1] = httpFilter(RouterFilter, &routerv3.Router{SuppressEnvoyHeaders: true, DynamicStats: no()})
}

// pinLimits raises Envoy's limits so that no application reaches them. The client is the pod's own application, which
// sends all calls over one connection. gRPC servers have no such limits by default, and a call that works without the
// sidecar must also work through it. Envoy's defaults would queue the 1,025th concurrent call, and close a connection
// after many calls exceed their deadline.
func pinLimits(m *hcmv3.HttpConnectionManager) {
	m.Http2ProtocolOptions = separateStreams(&corev3.Http2ProtocolOptions{
		MaxConcurrentStreams: number(math.MaxInt32),
		StreamResetBurst:     wrapperspb.UInt64(math.MaxUint32),
		StreamResetRate:      wrapperspb.UInt64(math.MaxUint32),
	})
	m.CommonHttpProtocolOptions = &corev3.HttpProtocolOptions{MaxHeadersCount: number(maxHeaders)}
	m.MaxRequestHeadersKb = number(maxHeadersKb)
	// Be transparent to plain HTTP applications.
	m.HttpProtocolOptions = http1Options()
	m.HttpProtocolOptions.AcceptHttp_10 = true
	m.Proxy_100Continue = true
	m.UpgradeConfigs = []*hcmv3.HttpConnectionManager_UpgradeConfig{{UpgradeType: "websocket"}}
	m.GenerateRequestId = no()
	// Wait for routes indefinitely while the agent is down.
	m.GetRds().ConfigSource = overADS(0)
}

// http1Options preserves as much of an HTTP/1.1 message as HTTP allows a proxy to.
func http1Options() *corev3.Http1ProtocolOptions {
	return &corev3.Http1ProtocolOptions{
		EnableTrailers: true,
		HeaderKeyFormat: &corev3.Http1ProtocolOptions_HeaderKeyFormat{
			HeaderFormat: &corev3.Http1ProtocolOptions_HeaderKeyFormat_StatefulFormatter{StatefulFormatter: &corev3.TypedExtensionConfig{
				Name: CaseFormatter, TypedConfig: pack(&casev3.PreserveCaseFormatterConfig{ForwardReasonPhrase: true}),
			}},
		},
	}
}

// separateStreams isolates the calls on a connection from each other. By default, Envoy closes the connection when many
// calls are canceled together or many small messages queue up for a slow reader, and two stalled calls can exhaust the
// connection window.
func separateStreams(o *corev3.Http2ProtocolOptions) *corev3.Http2ProtocolOptions {
	o.InitialStreamWindowSize = number(streamWindow)
	o.InitialConnectionWindowSize = number(math.MaxInt32)
	o.MaxOutboundFrames = number(math.MaxInt32)
	o.MaxOutboundControlFrames = number(math.MaxInt32)
	o.MaxConsecutiveInboundFramesWithEmptyPayload = number(math.MaxInt32)
	o.MaxInboundPriorityFramesPerStream = number(math.MaxInt32)
	o.MaxInboundWindowUpdateFramesPerDataFrameSent = number(math.MaxInt32)
	return o
}

func httpFilter(name string, config proto.Message) *hcmv3.HttpFilter {
	return &hcmv3.HttpFilter{Name: name, ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: pack(config)}}
}

func router(suppressEnvoyHeaders bool) *hcmv3.HttpFilter {
	return httpFilter(RouterFilter, &routerv3.Router{SuppressEnvoyHeaders: suppressEnvoyHeaders})
}

func accessLog() *accesslogv3.AccessLog {
	line := map[string]*structpb.Value{}
	for key, format := range map[string]string{
		"time":        "%START_TIME%",
		"authority":   "%REQ(:AUTHORITY)%",
		"path":        "%REQ(:PATH)%",
		"grpc_status": "%GRPC_STATUS%",
		"flags":       "%RESPONSE_FLAGS%",
		"details":     "%RESPONSE_CODE_DETAILS%",
		"cluster":     "%UPSTREAM_CLUSTER_RAW%",
		"upstream":    "%UPSTREAM_HOST%",
		"attempts":    "%UPSTREAM_REQUEST_ATTEMPT_COUNT%",
		"duration_ms": "%DURATION%",
	} {
		line[key] = structpb.NewStringValue(format)
	}
	return &accesslogv3.AccessLog{
		Name: StdoutAccessLog,
		Filter: &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_RuntimeFilter{
			RuntimeFilter: &accesslogv3.RuntimeFilter{
				RuntimeKey:     RuntimeAccessLog,
				PercentSampled: &typev3.FractionalPercent{},
			},
		}},
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: pack(&streamv3.StdoutAccessLog{
			AccessLogFormat: &streamv3.StdoutAccessLog_LogFormat{LogFormat: &corev3.SubstitutionFormatString{
				Format: &corev3.SubstitutionFormatString_JsonFormat{JsonFormat: &structpb.Struct{Fields: line}},
			}},
		})},
	}
}

// APIListener returns the listener for a name that a gRPC client dials. The routes are inline to save a round trip.
func APIListener(name string, routes []*routev3.Route) *listenerv3.Listener {
	return &listenerv3.Listener{
		Name: name,
		ApiListener: &listenerv3.ApiListener{ApiListener: pack(&hcmv3.HttpConnectionManager{
			StatPrefix: "api",
			RouteSpecifier: &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: &routev3.RouteConfiguration{
				Name:         name,
				VirtualHosts: []*routev3.VirtualHost{{Name: name, Domains: []string{"*"}, Routes: routes}},
			}},
			HttpFilters: []*hcmv3.HttpFilter{router(false)},
		})},
	}
}

// APIRoute returns a route that sends calls with the path prefix to the cluster. gRPC only supports prefix, exact and
// RE2 path matches (gRFC A28).
func APIRoute(prefix, cluster string) *routev3.Route {
	return &routev3.Route{
		Match: &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: prefix}},
		Action: &routev3.Route_Route{Route: &routev3.RouteAction{
			ClusterSpecifier:  &routev3.RouteAction_Cluster{Cluster: cluster},
			Timeout:           duration(0),
			MaxStreamDuration: callersDeadline(),
		}},
	}
}

// isolateInvalidMessages makes an invalid header or trailer end only its own stream. By default, Envoy closes the
// connection. gRPC libraries pass on metadata that HTTP/2 forbids, such as transfer-encoding.
//
// An oversized field always closes the connection, so its limit is raised to maxKb, the limit for all headers. Envoy
// 1.37 ignores that option.
func isolateInvalidMessages(o *corev3.Http2ProtocolOptions, maxKb uint32) {
	o.MaxHeaderFieldSizeKb = number(min(maxKb, 256)) // Envoy's maximum
	o.OverrideStreamErrorOnInvalidHttpMessage = wrapperspb.Bool(true)
}

// The HTTP/2 stream windows. Envoy also uses a side's window as the limit of its send buffer, so a stalled stream holds
// the windows of both sides, whichever way it flows. Thirty such streams fit the sidecar's default memory request.
const (
	// streamWindow limits a stream's throughput to that many bytes per round trip.
	streamWindow = 1 << 20
	// loopbackWindow replaces it toward the pod's own application, where round trips are short. It is as large as the
	// request allows, because a client that is further behind loses the end of a stream if an mTLS connection closes.
	loopbackWindow = 384 << 10
)
