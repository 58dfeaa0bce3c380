package envoy

import (
	"cmp"
	"slices"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	mutationv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	codecv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/upstream_codec/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// HTTPProtocolOptions is the name of the Envoy extension for a cluster's HTTP options.
const HTTPProtocolOptions = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"

// newCluster returns a cluster with the fields common to every cluster that the agent serves. Adding a field here
// changes the bytes of all clusters, so every sidecar rebuilds them and reconnects. Static bootstrap clusters are built
// in xds/bootstrap. options is nil if the caller sets them later.
func newCluster(name string, connectTimeout time.Duration, options *upstreamv3.HttpProtocolOptions) *clusterv3.Cluster {
	c := &clusterv3.Cluster{Name: name, ConnectTimeout: duration(connectTimeout)}
	if options != nil {
		setHTTPOptions(c, options)
	}
	return c
}

func setHTTPOptions(c *clusterv3.Cluster, options *upstreamv3.HttpProtocolOptions) {
	c.TypedExtensionProtocolOptions = map[string]*anypb.Any{HTTPProtocolOptions: pack(options)}
}

// Limits for mirrored requests. No client waits for their responses, so they would otherwise pile up at an unresponsive
// server.
const (
	maxMirrorRequests = 1024 // concurrent requests; further calls are not mirrored
	maxMirrorDuration = time.Minute
	// maxMirrorBuffer is how many bytes of a request are buffered for a mirror that is not reading. Beyond that, Envoy
	// stalls the original call until the mirrored request ends (verified with 1.40).
	maxMirrorBuffer = 16 << 20
)

// Cluster renders the Cluster resource of a plan, for the kind of client that it was planned for.
func Cluster(plan *endpoints.Plan, client endpoints.Client) *clusterv3.Cluster {
	if client.Proxyless {
		return apiCluster(plan)
	}
	if plan.Ref.Kind == clustername.RawTunnel && client.TLS != "" {
		return rawTunnelCluster(plan)
	}
	render := sidecarCluster
	if client.TLS != "" {
		render = tlsCluster
	}
	c, options := render(plan)
	setHTTPOptions(c, options)
	return c
}

// sidecarCluster renders a cluster for a sidecar without mTLS. The HTTP options are not yet part of the cluster.
func sidecarCluster(plan *endpoints.Plan) (*clusterv3.Cluster, *upstreamv3.HttpProtocolOptions) {
	p := sidecarPolicy(plan)
	c := newCluster(plan.Ref.Name, cmp.Or(p.ConnectTimeout, time.Second), nil)
	c.AltStatName = statName(plan.Ref.Name)
	setDiscovery(c, plan)
	if !plan.Ref.IsTCP() {
		c.TransportSocket = serverSocket()
	}
	if plan.Host != "" {
		c.DnsLookupFamily = clusterv3.Cluster_ALL
		ignoreRetryPriority(c)
	} else {
		setBalancer(c, p, plan)
	}
	c.CircuitBreakers = circuitBreakers(p)
	if p.LoadShedding {
		allowShedding(c)
	}
	if plan.ClusterIP.Addr.IsValid() {
		watchPods(c, plan)
	}
	c.OutlierDetection = clusterOutlierDetection(plan, *p)
	options := http2Options(p)
	spreadStreams(options, plan.StreamLimit)
	options.HashPolicy = hashPolicy(p)
	switch http2 := options.GetExplicitHttpConfig().GetHttp2ProtocolOptions(); plan.Ref.Kind {
	case clustername.Mirror:
		options.CommonHttpProtocolOptions.MaxStreamDuration = duration(maxMirrorDuration)
		http2.InitialStreamWindowSize = number(maxMirrorBuffer)
		c.PerConnectionBufferLimitBytes = number(maxMirrorBuffer)
	case clustername.Tunnel:
		alwaysEject(c.OutlierDetection)
		http2.InitialStreamWindowSize = number(tunnelWindow)
	case clustername.Passthrough:
		c.OutlierDetection, c.PerConnectionBufferLimitBytes = nil, number(tcpBuffer)
		c.TransportSocket = tcpSocket()
		markPassthrough(c)
	}
	if endpoints.HasRetryBudget(p) && plan.Ref.Kind != clustername.Mirror {
		honorPushback(options)
		if p.IsAdaptive() && plan.IsWeighted() && plan.Host == "" {
			addUpstreamFilter(options, attemptFilters()...)
		}
	}
	if plan.IsDialedPod {
		c.OutlierDetection, options.RetryPolicy = nil, dialedPodRetryPolicy()
	}
	switch {
	case plan.ClosesCallers:
		addUpstreamFilter(options, closingFilters(closeAlways)...)
	case plan.Refusal != endpoints.Refusal{}:
		addUpstreamFilter(options, refusalFilters(plan.Refusal)...)
	case plan.IsUnready:
		addUpstreamFilter(options, closingFilters(closeRetried)...)
	case plan.IsDialedPod || plan.IsHeadless:
		addUpstreamFilter(options, closingFilters(closeLast)...)
	}
	if plan.AnyProtocol {
		options = withCallersProtocol(options)
	}
	if plan.AnyProtocol && !plan.MostlyHTTP2 {
		probeConnections(c)
		expireIdleConnections(c, options, p)
	} else {
		closeStalledConnections(c)
	}
	return c, options
}

// sidecarPolicy returns the part of a plan's traffic policy that applies to its kind of cluster. It is never nil.
func sidecarPolicy(plan *endpoints.Plan) *nodecache.Policy {
	p := *cmp.Or(plan.Policy, &nodecache.Policy{})
	switch {
	case plan.Ref.Kind == clustername.Mirror:
		p.MaxRequests = cmp.Or(p.MaxRequests, maxMirrorRequests)
		return WithoutRetries(&p)
	case plan.Host != "":
		p.HashKey = "" // there is nothing to balance
	}
	return &p
}

// setDiscovery makes a cluster use EDS, or resolve the plan's DNS name. LOGICAL_DNS connects to one address at a time.
// gRPC supports no other kind of DNS cluster (gRFC A37).
func setDiscovery(c *clusterv3.Cluster, plan *endpoints.Plan) {
	if plan.Host != "" {
		c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_LOGICAL_DNS}
		c.LoadAssignment = Assignment(plan)
		return
	}
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_EDS}
	c.EdsClusterConfig = &clusterv3.Cluster_EdsClusterConfig{EdsConfig: overADS(15 * time.Second)}
	if plan.Ref.Number.IsValid() {
		// If the agent dies before it has sent the endpoints, an empty cluster would prevent the fallback.
		c.EdsClusterConfig.EdsConfig = overADS(0)
	}
}

func addUpstreamLua(options *upstreamv3.HttpProtocolOptions, code string) {
	addUpstreamFilter(options, upstreamLua(code))
}

// upstreamLuaFilter is the name of an [upstreamLua] filter, and of the route metadata that its code can read.
const upstreamLuaFilter = "envoy.filters.http.lua"

func upstreamLua(code string) *hcmv3.HttpFilter {
	return httpFilter(upstreamLuaFilter, &luav3.Lua{DefaultSourceCode: inline(code)})
}

func addUpstreamFilter(options *upstreamv3.HttpProtocolOptions, filters ...*hcmv3.HttpFilter) {
	if len(options.HttpFilters) == 0 {
		options.HttpFilters = []*hcmv3.HttpFilter{upstreamCodec()}
	}
	options.HttpFilters = slices.Insert(options.HttpFilters, 0, filters...)
}

func upstreamCodec() *hcmv3.HttpFilter {
	return httpFilter("envoy.filters.http.upstream_codec", &codecv3.UpstreamCodec{})
}

// upstreamFilters returns upstream filters that apply request header mutations.
func upstreamFilters(changes ...*mutationv3.HeaderMutation) []*hcmv3.HttpFilter {
	return []*hcmv3.HttpFilter{mutateRequest(changes...), upstreamCodec()}
}

func mutateRequest(changes ...*mutationv3.HeaderMutation) *hcmv3.HttpFilter {
	return httpFilter("envoy.filters.http.header_mutation", &headermutationv3.HeaderMutation{
		Mutations: &headermutationv3.Mutations{RequestMutations: changes},
	})
}

func removeHeader(name string) *mutationv3.HeaderMutation {
	return &mutationv3.HeaderMutation{Action: &mutationv3.HeaderMutation_Remove{Remove: name}}
}

func overwriteHeader(name, value string) *mutationv3.HeaderMutation {
	return &mutationv3.HeaderMutation{Action: &mutationv3.HeaderMutation_Append{Append: &corev3.HeaderValueOption{
		Header:       &corev3.HeaderValue{Key: name, Value: value},
		AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
	}}}
}

// statName returns the cluster's name for statistics, in which dots are separators.
func statName(name string) string { return strings.ReplaceAll(name, ".", "_") }
