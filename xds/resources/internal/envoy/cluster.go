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

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources/internal/endpoints"
)

// HTTPProtocolOptions is the name of the Envoy extension for a cluster's HTTP options.
const HTTPProtocolOptions = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"

// newCluster returns a cluster with the fields common to every cluster that the agent serves. Adding a field here
// changes the bytes of all clusters, so every sidecar rebuilds them and reconnects. Static bootstrap clusters are built
// in xds/bootstrap.
func newCluster(name string, connectTimeout time.Duration, options *upstreamv3.HttpProtocolOptions) *clusterv3.Cluster {
	return &clusterv3.Cluster{
		Name:                          name,
		ConnectTimeout:                duration(connectTimeout),
		TypedExtensionProtocolOptions: map[string]*anypb.Any{HTTPProtocolOptions: pack(options)},
	}
}

// ClusterOptions configures how a cluster's endpoints are called.
type ClusterOptions struct {
	// Policy is the traffic policy of the workload behind the cluster. It may be nil.
	Policy *nodecache.Policy
	// AnyProtocol preserves the caller's HTTP version, so that HTTP/1.1 requests reach a REST server as HTTP/1.1.
	// Otherwise the cluster uses HTTP/2.
	AnyProtocol bool
	// Mirror is set if the cluster receives mirrored requests. No client waits for their responses, so without limits
	// they would pile up at an unresponsive server.
	Mirror bool
	// TwoChoices makes least request compare only two endpoints. That is better if long-lived streams distort the number
	// of active requests, or if all endpoints are overloaded.
	TwoChoices bool
	// ClosesCallers makes the sidecar send GOAWAY to an application that calls the cluster, as a server does when it
	// shuts down.
	ClosesCallers bool
	// Tunnel is set if the cluster's streams are tunnels.
	Tunnel bool
}

// Limits for mirrored requests.
const (
	maxMirrorRequests = 1024 // concurrent requests; further calls are not mirrored
	maxMirrorDuration = time.Minute
	// maxMirrorBuffer is how many bytes of a request are buffered for a mirror that is not reading. Beyond that, Envoy
	// stalls the original call until the mirrored request ends (verified with 1.40).
	maxMirrorBuffer = 16 << 20
)

// Cluster returns an EDS cluster. It does not depend on any pod, because Envoy rebuilds a cluster whenever it changes.
func Cluster(name string, o ClusterOptions) *clusterv3.Cluster {
	p := cmp.Or(o.Policy, &nodecache.Policy{})
	if o.Mirror {
		limited := *WithoutRetries(p)
		limited.MaxRequests = cmp.Or(p.MaxRequests, maxMirrorRequests)
		p = &limited
	}
	options := http2Options(p)
	options.HashPolicy = hashPolicy(p)
	if o.Mirror {
		options.CommonHttpProtocolOptions.MaxStreamDuration = duration(maxMirrorDuration)
		options.GetExplicitHttpConfig().GetHttp2ProtocolOptions().InitialStreamWindowSize = number(maxMirrorBuffer)
	}
	if o.Tunnel {
		options.GetExplicitHttpConfig().GetHttp2ProtocolOptions().InitialStreamWindowSize = number(tunnelWindow)
	}
	if o.ClosesCallers {
		closeCallers(options)
	}
	if o.AnyProtocol {
		options = withCallersProtocol(options)
	}
	c := newCluster(name, cmp.Or(p.ConnectTimeout, time.Second), options)
	c.AltStatName = statName(name)
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_EDS}
	c.EdsClusterConfig = &clusterv3.Cluster_EdsClusterConfig{EdsConfig: overADS(15 * time.Second)}
	setBalancer(c, p, o.TwoChoices)
	c.CircuitBreakers = circuitBreakers(p)
	c.OutlierDetection = outlierDetection(p)
	if o.Mirror {
		c.PerConnectionBufferLimitBytes = number(maxMirrorBuffer)
	}
	if !o.AnyProtocol {
		closeStalledConnections(c)
	}
	return c
}

// HostCluster returns a LOGICAL_DNS cluster for an endpoint's DNS name, which each client resolves itself. It connects
// to one address at a time, in either IP family. gRPC supports no other kind of DNS cluster (gRFC A37).
func HostCluster(name string, e endpoints.Endpoint, p *nodecache.Policy) *clusterv3.Cluster {
	single := *cmp.Or(p, &nodecache.Policy{})
	single.RoundRobin, single.HashKey, single.SlowStart = true, "", 0 // there is nothing to balance
	c := Cluster(name, ClusterOptions{Policy: &single})
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_LOGICAL_DNS}
	c.EdsClusterConfig = nil
	c.DnsLookupFamily = clusterv3.Cluster_ALL
	c.LoadAssignment = Assignment(name, []endpoints.Priority{{Endpoints: []endpoints.Endpoint{e}}})
	return c
}

// closeCallers adds an upstream filter that drains the application's connection. Unlike a route, it can be specific to
// one destination without changing a table that all sidecars share.
func closeCallers(options *upstreamv3.HttpProtocolOptions) {
	const code = "function envoy_on_request(call) call:streamInfo():drainConnectionUponCompletion() end"
	if len(options.HttpFilters) == 0 {
		options.HttpFilters = []*hcmv3.HttpFilter{upstreamCodec()}
	}
	drain := httpFilter("envoy.filters.http.lua", &luav3.Lua{DefaultSourceCode: inline(code)})
	options.HttpFilters = slices.Insert(options.HttpFilters, 0, drain)
}

func upstreamCodec() *hcmv3.HttpFilter {
	return httpFilter("envoy.filters.http.upstream_codec", &codecv3.UpstreamCodec{})
}

// upstreamFilters returns upstream filters that apply one request header mutation.
func upstreamFilters(change *mutationv3.HeaderMutation) []*hcmv3.HttpFilter {
	return []*hcmv3.HttpFilter{
		httpFilter("envoy.filters.http.header_mutation", &headermutationv3.HeaderMutation{
			Mutations: &headermutationv3.Mutations{RequestMutations: []*mutationv3.HeaderMutation{change}},
		}),
		upstreamCodec(),
	}
}

func overwriteHeader(name, value string) *mutationv3.HeaderMutation {
	return &mutationv3.HeaderMutation{Action: &mutationv3.HeaderMutation_Append{Append: &corev3.HeaderValueOption{
		Header:       &corev3.HeaderValue{Key: name, Value: value},
		AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
	}}}
}

// statName returns the cluster's name for statistics, in which dots are separators.
func statName(name string) string { return strings.ReplaceAll(name, ".", "_") }
