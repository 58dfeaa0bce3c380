package bootstrap

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	routerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/xds/internal/agenttls"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// adsCluster is the name of the agent's cluster.
const adsCluster = "fingerpost"

const envoyComment = `# Bootstrap of an Envoy sidecar that takes its configuration from Fingerpost.
# Applications call 127.0.0.1:15001 (or the agent's --egress-port) in plaintext HTTP/2.
# The access log is off; turn it on at the admin socket:
#   POST /runtime_modify?` + resources.RuntimeAccessLog + `=100
`

// Envoy returns an Envoy sidecar's bootstrap as YAML. It returns an error if an option is invalid.
func Envoy(o Options) ([]byte, error) {
	text, err := EnvoyJSON(o)
	if err != nil {
		return nil, err
	}
	if text, err = yaml.JSONToYAML(text); err != nil {
		return nil, fmt.Errorf("failed to encode bootstrap: %w", err)
	}
	return append([]byte(envoyComment), text...), nil
}

// EnvoyJSON is like [Envoy] but returns single-line JSON, for Envoy's --config-yaml flag.
func EnvoyJSON(o Options) ([]byte, error) {
	b, err := o.build()
	if err != nil {
		return nil, err
	}
	if err := b.ValidateAll(); err != nil {
		return nil, fmt.Errorf("invalid bootstrap: %w", err)
	}
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(b)
	if err != nil {
		return nil, fmt.Errorf("failed to encode bootstrap: %w", err)
	}
	// protojson inserts random whitespace.
	var compact bytes.Buffer
	if err := json.Compact(&compact, text); err != nil {
		return nil, fmt.Errorf("failed to encode bootstrap: %w", err)
	}
	return compact.Bytes(), nil
}

func (o *Options) build() (*bootstrapv3.Bootstrap, error) {
	namespace, err := o.check()
	if err != nil {
		return nil, err
	}
	b := &bootstrapv3.Bootstrap{
		Node: o.node(namespace),
		DynamicResources: &bootstrapv3.Bootstrap_DynamicResources{
			AdsConfig: o.adsConfigSource(),
			CdsConfig: adsConfig(),
			LdsConfig: adsConfig(),
		},
		StaticResources: &bootstrapv3.Bootstrap_StaticResources{
			Clusters: []*clusterv3.Cluster{o.agentCluster(), o.unknownCluster()},
		},
		LayeredRuntime: &bootstrapv3.LayeredRuntime{Layers: o.runtimeLayers()},
		// Together, these options keep a cluster's memory usage low until it is first called.
		DeferredStatOptions: &bootstrapv3.Bootstrap_DeferredStatOptions{EnableDeferredCreationStats: true},
		ClusterManager:      &bootstrapv3.ClusterManager{EnableDeferredClusterCreation: true},
		// Routes look up these headers on every call. Looking up a non-inline header makes Envoy index all headers
		// first.
		InlineHeaders: []*bootstrapv3.CustomInlineHeader{
			{InlineHeaderName: resources.RedirectHeader, InlineHeaderType: bootstrapv3.CustomInlineHeader_REQUEST_HEADER},
			{InlineHeaderName: resources.RetryHeader, InlineHeaderType: bootstrapv3.CustomInlineHeader_RESPONSE_HEADER},
		},
	}
	b.Node.Metadata.Fields[resources.MetaCallStats] = structpb.NewStringValue(resources.CallStatsEnvoys)
	b.OverloadManager, b.Watchdogs = returnMemory(), quietWatchdogs()
	if o.PodUID != "" {
		b.Node.Metadata.Fields[resources.MetaTLS] = structpb.NewStringValue(o.PodUID)
		o.shedLoad(b)
		enableRawTunnels(b)
	}
	reportCalls(b, o.Stats == "all")
	if o.API != "sotw" {
		subscribeToLease(b)
	}
	if o.Redirect && o.PodUID == "" {
		enableFallback(b)
	}
	if o.sendsToken() {
		// Envoy requires this cluster to precede the one that refers to it.
		b.StaticResources.Clusters = slices.Insert(b.StaticResources.Clusters, 0, o.tokenCluster())
	}
	if o.drains() {
		b.StaticResources.Clusters = append(b.StaticResources.Clusters, o.drainCluster())
		keepDrainStats(b)
	}
	if o.ReadyAddress != "" {
		b.StaticResources.Listeners = []*listenerv3.Listener{o.readyListener()}
	}
	if o.AdminSocket != "" {
		b.Admin = &bootstrapv3.Admin{Address: pipe(o.AdminSocket)}
	}
	return b, nil
}

// quietWatchdogs returns watchdogs with long timeouts. They only count stalls, but by default wake each thread ten times
// per second.
func quietWatchdogs() *bootstrapv3.Watchdogs {
	w := &bootstrapv3.Watchdog{MissTimeout: durationpb.New(time.Minute), MegamissTimeout: durationpb.New(time.Minute)}
	return &bootstrapv3.Watchdogs{MainThreadWatchdog: w, WorkerWatchdog: w}
}

func (o *Options) adsConfigSource() *corev3.ApiConfigSource {
	api := corev3.ApiConfigSource_DELTA_GRPC
	if o.API == "sotw" {
		api = corev3.ApiConfigSource_GRPC
	}
	return &corev3.ApiConfigSource{
		ApiType:                   api,
		TransportApiVersion:       corev3.ApiVersion_V3,
		SetNodeOnFirstMessageOnly: true,
		GrpcServices: []*corev3.GrpcService{{
			TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{EnvoyGrpc: &corev3.GrpcService_EnvoyGrpc{
				ClusterName: adsCluster,
				// The default backoff grows to 30s, which would delay reconnecting to a restarted agent.
				RetryPolicy: &corev3.RetryPolicy{RetryBackOff: &corev3.BackoffStrategy{
					BaseInterval: durationpb.New(50 * time.Millisecond),
					MaxInterval:  durationpb.New(500 * time.Millisecond),
				}},
			}},
		}},
	}
}

// adsConfig disables the initial fetch timeout, so that a sidecar never becomes ready without resources while the agent
// is down; but see [enableFallback].
func adsConfig() *corev3.ConfigSource {
	return &corev3.ConfigSource{
		ResourceApiVersion:    corev3.ApiVersion_V3,
		InitialFetchTimeout:   durationpb.New(0),
		ConfigSourceSpecifier: &corev3.ConfigSource_Ads{Ads: &corev3.AggregatedConfigSource{}},
	}
}

// readyListener returns the listener for readiness probes. The agent closes it by its name, through the lease, until the
// sidecar has accepted its route tables.
func (o *Options) readyListener() *listenerv3.Listener {
	hcm := &hcmv3.HttpConnectionManager{
		StatPrefix: "ready",
		HttpFilters: []*hcmv3.HttpFilter{{
			Name:       "envoy.filters.http.router",
			ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: pack(&routerv3.Router{})},
		}},
		RouteSpecifier: &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: &routev3.RouteConfiguration{
			VirtualHosts: []*routev3.VirtualHost{{
				Name:    "ready",
				Domains: []string{"*"},
				Routes: []*routev3.Route{{
					Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
					Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: 200}},
				}},
			}},
		}},
	}
	if o.drains() {
		hcm.HttpFilters = append([]*hcmv3.HttpFilter{drainFilter()}, hcm.HttpFilters...)
	}
	return &listenerv3.Listener{
		Name: "ready",
		Address: &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
			Address:       o.ReadyAddress,
			PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: uint32(o.ReadyPort)},
		}}},
		FilterChains: []*listenerv3.FilterChain{{Filters: []*listenerv3.Filter{{
			Name:       "envoy.filters.network.http_connection_manager",
			ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: pack(hcm)},
		}}}},
	}
}

// agentCluster returns the cluster for the agent's ADS server. Keepalive pings detect a hung agent.
func (o *Options) agentCluster() *clusterv3.Cluster {
	options := http2(&corev3.KeepaliveSettings{
		Interval: durationpb.New(30 * time.Second),
		Timeout:  durationpb.New(10 * time.Second),
	})
	if o.sendsToken() {
		options.HttpFilters = tokenFilters()
	}
	if a := o.agent(); a != nil {
		return tlsCluster(adsCluster, a, "", options)
	}
	return staticCluster(adsCluster, pipe(o.ADSSocket), options)
}

// unknownCluster returns the cluster for calls that have no other cluster. It sends the caller's node id in a header,
// overwriting any value set by the application.
func (o *Options) unknownCluster() *clusterv3.Cluster {
	options := http2(nil)
	options.HttpFilters = resources.NodeHeaderFilters(o.NodeID)
	if a := o.agent(); a != nil {
		options.HttpFilters = a.Filters(&corev3.HeaderValue{Key: resources.NodeHeader, Value: o.NodeID})
		return tlsCluster(resources.UnknownCluster, a, protocol.UnknownServerName, options)
	}
	return staticCluster(resources.UnknownCluster, pipe(o.unknownSocket()), options)
}

func tlsCluster(name string, a *agenttls.Agent, serverName string, options *upstreamv3.HttpProtocolOptions) *clusterv3.Cluster {
	c := staticCluster(name, a.SocketAddress(), options)
	c.ConnectTimeout = durationpb.New(agenttls.ConnectTimeout)
	c.TransportSocket = a.TransportSocket(serverName)
	return c
}

func staticCluster(name string, address *corev3.Address, options *upstreamv3.HttpProtocolOptions) *clusterv3.Cluster {
	return &clusterv3.Cluster{
		Name:                 name,
		ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC},
		ConnectTimeout:       durationpb.New(time.Second),
		LoadAssignment: &endpointv3.ClusterLoadAssignment{
			ClusterName: name,
			Endpoints: []*endpointv3.LocalityLbEndpoints{{LbEndpoints: []*endpointv3.LbEndpoint{{
				HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: address}},
			}}}},
		},
		TypedExtensionProtocolOptions: map[string]*anypb.Any{
			"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": pack(options),
		},
	}
}

func http2(keepalive *corev3.KeepaliveSettings) *upstreamv3.HttpProtocolOptions {
	return &upstreamv3.HttpProtocolOptions{
		UpstreamProtocolOptions: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_{
			ExplicitHttpConfig: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig{
				ProtocolConfig: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_Http2ProtocolOptions{
					Http2ProtocolOptions: &corev3.Http2ProtocolOptions{ConnectionKeepalive: keepalive},
				},
			},
		},
	}
}

func pipe(path string) *corev3.Address {
	return &corev3.Address{Address: &corev3.Address_Pipe{Pipe: &corev3.Pipe{Path: path}}}
}

// pack is anypb.New for messages that can always be encoded.
func pack(m proto.Message) *anypb.Any {
	a, err := anypb.New(m)
	if err != nil {
		panic(fmt.Sprintf("failed to encode %T: %v", m, err))
	}
	return a
}
