package envoy

import (
	"cmp"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	mutationv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	codecv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/upstream_codec/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/internal/agenttls"
	"github.com/fingerpost/fingerpost/xds/resources/internal/endpoints"
)

// HTTPProtocolOptions is the name of Envoy's extension for the HTTP options of a cluster.
const HTTPProtocolOptions = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"

// newCluster returns a cluster with the fields that all clusters have. Every cluster that the agent
// serves passes through here: add a field for all clusters here. A new field changes the clusters'
// bytes, so every sidecar builds them anew, with new connections. The static clusters of a
// bootstrap are in xds/bootstrap.
func newCluster(name string, connectTimeout time.Duration, options *upstreamv3.HttpProtocolOptions) *clusterv3.Cluster {
	return &clusterv3.Cluster{
		Name:                          name,
		ConnectTimeout:                duration(connectTimeout),
		TypedExtensionProtocolOptions: map[string]*anypb.Any{HTTPProtocolOptions: pack(options)},
	}
}

// ClusterOptions says how the endpoints of a cluster are called.
type ClusterOptions struct {
	// Policy is what the workload behind the cluster wants of calls; nil for nothing.
	Policy *nodecache.Policy
	// AnyProtocol lets calls keep the HTTP version of the caller, so that a REST server gets
	// HTTP/1.1 from callers that use it. Otherwise calls are HTTP/2.
	AnyProtocol bool
	// LastResort is set if the cluster has a last resort, so that all other endpoints may be
	// ejected.
	LastResort bool
	// Mirror is set if the cluster gets copies of calls. No client waits for their answers, so a server
	// that does not answer would collect them without a limit.
	Mirror bool
}

// The limits for copies of calls.
const (
	maxCopies  = 1024 // at the same time; further calls are not copied
	maxCopyAge = time.Minute
	// maxUnreadCopy is how much of a copy waits for a mirror that does not read. Beyond it Envoy holds
	// the call itself back, until the copy ends (tried with 1.40).
	maxUnreadCopy = 16 << 20
)

// Cluster returns a cluster whose endpoints come by EDS. It depends on no pod, since Envoy builds a
// changed cluster anew. It has only what grpc-go, C-core and grpc-js accept as well (gRFC A27 and
// later): no load_balancing_policy and no transport socket.
func Cluster(name string, o ClusterOptions) *clusterv3.Cluster {
	p := cmp.Or(o.Policy, &nodecache.Policy{})
	if o.Mirror {
		limited := *WithoutRetries(p)
		limited.MaxRequests = cmp.Or(p.MaxRequests, maxCopies)
		p = &limited
	}
	options := http2Options(p)
	if o.Mirror {
		options.CommonHttpProtocolOptions.MaxStreamDuration = duration(maxCopyAge)
		options.GetExplicitHttpConfig().GetHttp2ProtocolOptions().InitialStreamWindowSize = number(maxUnreadCopy)
	}
	if o.AnyProtocol {
		options = withCallersProtocol(options)
	}
	c := newCluster(name, cmp.Or(p.ConnectTimeout, time.Second), options)
	c.AltStatName = statName(name)
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_EDS}
	c.EdsClusterConfig = &clusterv3.Cluster_EdsClusterConfig{EdsConfig: overADS(15 * time.Second)}
	c.LbPolicy = clusterv3.Cluster_ROUND_ROBIN
	c.CommonLbConfig = &clusterv3.Cluster_CommonLbConfig{
		HealthyPanicThreshold: &typev3.Percent{Value: 50},
		LocalityConfigSpecifier: &clusterv3.Cluster_CommonLbConfig_LocalityWeightedLbConfig_{
			LocalityWeightedLbConfig: &clusterv3.Cluster_CommonLbConfig_LocalityWeightedLbConfig{},
		},
	}
	c.CircuitBreakers = circuitBreakers(p)
	c.OutlierDetection = outlierDetection(p)
	if o.Mirror {
		c.PerConnectionBufferLimitBytes = number(maxUnreadCopy)
	}
	if o.LastResort {
		c.OutlierDetection.MaxEjectionPercent = number(100)
	}
	return c
}

// withCallersProtocol changes options for HTTP/2, so that calls keep the HTTP version of the caller.
func withCallersProtocol(options *upstreamv3.HttpProtocolOptions) *upstreamv3.HttpProtocolOptions {
	options.UpstreamProtocolOptions = &upstreamv3.HttpProtocolOptions_UseDownstreamProtocolConfig{
		UseDownstreamProtocolConfig: &upstreamv3.HttpProtocolOptions_UseDownstreamHttpConfig{
			HttpProtocolOptions:  http1Options(),
			Http2ProtocolOptions: options.GetExplicitHttpConfig().GetHttp2ProtocolOptions(),
		},
	}
	return options
}

// HostCluster returns a cluster for the DNS name of an endpoint, which each client resolves for
// itself. It has one connection at a time, to one address of either IP family (gRFC A37: gRPC knows
// no other kind of DNS cluster).
func HostCluster(name string, e endpoints.Endpoint, p *nodecache.Policy) *clusterv3.Cluster {
	c := Cluster(name, ClusterOptions{Policy: p})
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_LOGICAL_DNS}
	c.EdsClusterConfig = nil
	c.DnsLookupFamily = clusterv3.Cluster_ALL
	c.LoadAssignment = Assignment(name, []endpoints.Priority{{Endpoints: []endpoints.Endpoint{e}}})
	return c
}

// NodeHeader is the request header in which a sidecar sends its node id to unknown.sock.
const NodeHeader = "fingerpost-node"

// RetryHeader is the response header by which the server behind unknown.sock has a sidecar repeat a
// call. Nothing has begun the call, and the sidecar has a cluster with endpoints by now. Only the
// policy of placeholders heeds the header, and that of workloads whose callers wait.
const RetryHeader = "fingerpost-retry"

// placeholderRetries is how often a call is repeated that meets a placeholder. The sidecar gets the
// cluster of a Service some milliseconds after the server behind unknown.sock knows of it.
const placeholderRetries = 20

// The last pods of a workload stop listening, and stay its endpoints until their kubelet has reported
// that. Calls that wait for a ready pod are repeated meanwhile, for about maxStoppedTime at most.
const (
	maxStoppedTime = 30 * time.Second
	meanBackOff    = 125 * time.Millisecond // of [defaultRetryPolicy]
)

// retryPlaceholder returns the retry policy of calls that begin at a placeholder. The router looks
// the cluster up again at each retry, and the policy stays that of the first attempt.
func retryPlaceholder() *routev3.RetryPolicy {
	r := defaultRetryPolicy()
	heedRetryHeader(r)
	r.NumRetries = number(placeholderRetries)
	return r
}

// heedRetryHeader has calls repeated by [RetryHeader]. No retry chooses another priority: with that
// many retries the last resort may have been ejected, and a call that is to go where no endpoint is
// left fails at once. Once all endpoints of a priority are ejected, calls leave it anyway.
func heedRetryHeader(r *routev3.RetryPolicy) {
	r.RetryPriority = nil
	r.RetryOn += ",retriable-headers"
	r.RetriableHeaders = []*routev3.HeaderMatcher{{Name: RetryHeader, HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true}}}
}

// PlaceholderCluster returns a cluster that leads to unknown.sock, whose server says why the
// service is not there. Envoy requests a missing cluster only once: without a placeholder every
// later call would wait for its timeout (tried with Envoy 1.40). The socket is a path, or an
// [agenttls.Agent] as text.
func PlaceholderCluster(name, node, socket string) *clusterv3.Cluster {
	options := &upstreamv3.HttpProtocolOptions{
		// An idle connection would need more memory than the rest of the cluster.
		CommonHttpProtocolOptions: &corev3.HttpProtocolOptions{MaxRequestsPerConnection: number(1)},
		UpstreamProtocolOptions:   explicitHTTP2(&corev3.Http2ProtocolOptions{}),
		HttpFilters:               NodeHeaderFilters(node),
		RetryPolicy:               retryPlaceholder(),
	}
	address := &corev3.Address{Address: &corev3.Address_Pipe{Pipe: &corev3.Pipe{Path: socket}}}
	agent, byTLS := agenttls.Parse(socket)
	if byTLS {
		options.HttpFilters, address = agent.Filters(&corev3.HeaderValue{Key: NodeHeader, Value: node}), agent.SocketAddress()
		// A retry has the headers that the filters wrote, and may go to another cluster: no server
		// may get the token of the caller's pod.
		options.RetryPolicy = &routev3.RetryPolicy{NumRetries: number(0)}
	}
	c := newCluster(name, time.Second, options)
	c.AltStatName = statName(name)
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}
	c.CircuitBreakers = circuitBreakers(&nodecache.Policy{})
	c.CircuitBreakers.Thresholds[0].RetryBudget = nil // these retries load the agent alone
	c.LoadAssignment = staticAssignment(name, address)
	if byTLS {
		c.ConnectTimeout = duration(agenttls.ConnectTimeout)
		c.TransportSocket = agent.TransportSocket(protocol.UnknownServerName)
	}
	return c
}

// UnreadyCluster returns the placeholder for a cluster without endpoints. It leads to unknown.sock,
// whose server says why there are none, or has the call wait. If the agent cannot be reached, calls
// go to the ClusterIP, where kube-proxy knows the living pods; the zero address is none. The socket
// is a path.
func UnreadyCluster(name, node, socket string, clusterIP netip.AddrPort) *clusterv3.Cluster {
	// The server has to know the cluster, since the authority of redirected calls says nothing.
	c := PlaceholderCluster(name, node+" "+name, socket)
	if !clusterIP.IsValid() {
		return c
	}
	c.LoadAssignment.Endpoints = append(c.LoadAssignment.Endpoints, &endpointv3.LocalityLbEndpoints{
		LbEndpoints: []*endpointv3.LbEndpoint{{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{
			Endpoint: &endpointv3.Endpoint{Address: tcpAddress(clusterIP.Addr().String(), clusterIP.Port())},
		}}},
		Priority: 1,
	})
	c.OutlierDetection = outlierDetection(&nodecache.Policy{OutlierFailures: 1})
	c.OutlierDetection.MaxEjectionPercent = number(100)
	c.OutlierDetection.Interval, c.OutlierDetection.BaseEjectionTime = duration(time.Second), duration(time.Second)
	c.OutlierDetection.MaxEjectionTime = duration(5 * time.Second)
	return c
}

// NodeHeaderFilters returns the upstream filters of a cluster that leads to unknown.sock. They
// write the node id into [NodeHeader], in place of what the application sent there.
func NodeHeaderFilters(node string) []*hcmv3.HttpFilter {
	return upstreamFilters(overwriteHeader(NodeHeader, strings.ReplaceAll(node, "%", "%%"))) // a percent sign would begin a command operator
}

// upstreamFilters returns the upstream filters of a cluster that change a request header.
func upstreamFilters(change *mutationv3.HeaderMutation) []*hcmv3.HttpFilter {
	return []*hcmv3.HttpFilter{
		httpFilter("envoy.filters.http.header_mutation", &headermutationv3.HeaderMutation{
			Mutations: &headermutationv3.Mutations{RequestMutations: []*mutationv3.HeaderMutation{change}},
		}),
		httpFilter("envoy.filters.http.upstream_codec", &codecv3.UpstreamCodec{}),
	}
}

func overwriteHeader(name, value string) *mutationv3.HeaderMutation {
	return &mutationv3.HeaderMutation{Action: &mutationv3.HeaderMutation_Append{Append: &corev3.HeaderValueOption{
		Header:       &corev3.HeaderValue{Key: name, Value: value},
		AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
	}}}
}

// statName returns the cluster's name in statistics, where a dot would begin a new part.
func statName(name string) string { return strings.ReplaceAll(name, ".", "_") }

func explicitHTTP2(o *corev3.Http2ProtocolOptions) *upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_ {
	return &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_{
		ExplicitHttpConfig: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig{
			ProtocolConfig: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_Http2ProtocolOptions{Http2ProtocolOptions: o},
		},
	}
}

// http2Options sends a keepalive ping every 6 minutes by default, and closes a connection after 5
// idle minutes: Envoy pings idle connections too, and by default a gRPC server answers pings that
// come more often than every 5 minutes with GOAWAY (gRFC A8). The jitter that Envoy adds only makes
// pings rarer.
func http2Options(p *nodecache.Policy) *upstreamv3.HttpProtocolOptions {
	keepalive := &corev3.KeepaliveSettings{Interval: duration(6 * time.Minute), Timeout: duration(20 * time.Second)}
	if p.Keepalive > 0 {
		// A connection without an answer is closed after twice the interval at most, with Envoy's
		// jitter.
		keepalive = &corev3.KeepaliveSettings{Interval: duration(p.Keepalive), Timeout: duration(min(p.Keepalive, 20*time.Second))}
	}
	o := &upstreamv3.HttpProtocolOptions{
		CommonHttpProtocolOptions: &corev3.HttpProtocolOptions{
			IdleTimeout:          duration(5 * time.Minute),
			MaxHeadersCount:      number(maxHeaders),
			MaxResponseHeadersKb: number(maxHeadersKb),
		},
		UpstreamProtocolOptions: explicitHTTP2(separateStreams(&corev3.Http2ProtocolOptions{ConnectionKeepalive: keepalive})),
	}
	if p.SetsRetries() {
		o.RetryPolicy = defaultRetryPolicy()
		if p.RetryOn != "" {
			// These calls may have been begun by a server. Another endpoint may do better, and the
			// failure is no sign that no endpoint can be reached.
			o.RetryPolicy.RetryOn, o.RetryPolicy.NumRetries, o.RetryPolicy.RetryPriority = p.RetryOn, number(2), nil
		}
		if p.Retries > 0 || p.NoRetries {
			o.RetryPolicy.NumRetries = number(p.Retries)
		}
	}
	if p.WaitForReady > 0 {
		// A retry can meet the placeholder, when the last endpoint has just gone. Calls that have
		// waited come with the header that the placeholder wrote.
		if o.RetryPolicy == nil {
			o.RetryPolicy = defaultRetryPolicy()
			o.RetryPolicy.NumRetries = number(placeholderRetries + uint32(min(p.WaitForReady, maxStoppedTime)/meanBackOff))
		}
		heedRetryHeader(o.RetryPolicy)
		o.HttpFilters = upstreamFilters(&mutationv3.HeaderMutation{Action: &mutationv3.HeaderMutation_Remove{Remove: NodeHeader}})
	}
	return o
}

// WithoutRetries returns the policy for clusters whose route has retries of its own: Envoy takes a
// cluster's retry policy in place of the route's, except for its timeout of an attempt (tried with
// 1.40).
func WithoutRetries(p *nodecache.Policy) *nodecache.Policy {
	if !p.SetsRetries() {
		return p
	}
	rest := *p
	rest.RetryOn, rest.Retries, rest.NoRetries = "", 0, false
	return &rest
}

// circuitBreakers never break by default: Envoy's own limit of 1,024 requests counts long streams,
// also in gRPC clients (gRFC A32). Retries are limited to a share of the running calls.
func circuitBreakers(p *nodecache.Policy) *clusterv3.CircuitBreakers {
	maxRequests := cmp.Or(p.MaxRequests, math.MaxUint32)
	return &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{
		Priority:           corev3.RoutingPriority_DEFAULT,
		MaxConnections:     number(math.MaxUint32),
		MaxPendingRequests: number(maxRequests), // calls that wait for a connection are counted apart
		MaxRequests:        number(maxRequests),
		MaxRetries:         number(math.MaxUint32),
		RetryBudget: &clusterv3.CircuitBreakers_Thresholds_RetryBudget{
			BudgetPercent:       &typev3.Percent{Value: float64(cmp.Or(p.RetryBudget, 20))},
			MinRetryConcurrency: number(10),
		},
	}}}
}

// outlierDetection ejects an endpoint to which several connections in a row failed, never one that
// answers, and never more than half of the endpoints. gRPC clients know only the two enforcing
// percentages that are zero here, so they eject no endpoint.
func outlierDetection(p *nodecache.Policy) *clusterv3.OutlierDetection {
	failures, enforced := cmp.Or(p.OutlierFailures, 5), uint32(100)
	switch {
	case p.NoOutliers:
		failures, enforced = 5, 0
	case p.OutlierFailures == 0 && p.Keepalive > 0:
		// The kernel of a stopped process still accepts connections, and each would begin the count
		// anew.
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
		MaxEjectionPercent:                     number(50),
		AlwaysEjectOneHost:                     no(),
	}
}

// staticAssignment returns the assignment of a cluster with one address that never changes.
func staticAssignment(name string, address *corev3.Address) *endpointv3.ClusterLoadAssignment {
	return &endpointv3.ClusterLoadAssignment{ClusterName: name, Endpoints: []*endpointv3.LocalityLbEndpoints{{
		LbEndpoints: []*endpointv3.LbEndpoint{{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: address}}}},
	}}}
}

// Assignment returns the endpoints of a cluster. If no endpoint serves, the draining ones are
// written as healthy: there are no others.
//
// A priority has one locality, so that all of its endpoints get the same share. Priorities have no
// gaps, and localities are set and have weights: else gRPC would refuse or ignore them (gRFC A27).
// The locality of an endpoint does not depend on other endpoints: Envoy moves the endpoint to
// another priority with its connections.
func Assignment(name string, priorities []endpoints.Priority) *endpointv3.ClusterLoadAssignment {
	cla := &endpointv3.ClusterLoadAssignment{ClusterName: name}
	isLast := func(p endpoints.Priority) bool { return p.Lost || p.Endpoints[0].LastResort }
	if len(priorities) > 1 && isLast(priorities[1]) {
		// By default some calls leave a priority as soon as a third of it is ejected. That is right
		// between priorities of pods on nodes that answer.
		cla.Policy = &endpointv3.ClusterLoadAssignment_Policy{OverprovisioningFactor: number(10_000)}
	}
	serving := slices.ContainsFunc(priorities, func(p endpoints.Priority) bool { return !isLast(p) && endpoints.AnyServing(p.Endpoints) })
	encoded := map[*nodecache.Common]*corev3.Metadata{}
	for i, p := range priorities {
		lbs := make([]*endpointv3.LbEndpoint, len(p.Endpoints))
		for j, e := range p.Endpoints {
			lbs[j] = &endpointv3.LbEndpoint{
				HealthStatus:   corev3.HealthStatus_HEALTHY,
				HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: endpointAddress(e)}},
			}
			switch owner := e.Pod.Common; {
			case e.Pod.Name == "" || e.Host != "":
			case e.TLS: // callByTLS changes the metadata
				lbs[j].Metadata = ownerMetadata(owner)
			default:
				if encoded[owner] == nil {
					encoded[owner] = encodeMetadata(ownerMetadata(owner))
				}
				lbs[j].Metadata = encoded[owner]
			}
			if e.TLS {
				callByTLS(lbs[j], e)
			}
			if (serving || p.Lost) && !e.IsServing() {
				lbs[j].HealthStatus = corev3.HealthStatus_DRAINING
			}
		}
		cla.Endpoints = append(cla.Endpoints, &endpointv3.LocalityLbEndpoints{
			Locality:            &corev3.Locality{Region: p.Region, Zone: p.Zone, SubZone: p.Node},
			LbEndpoints:         lbs,
			LoadBalancingWeight: number(uint32(len(lbs))),
			Priority:            uint32(i),
		})
	}
	return cla
}

// ownerMetadata names the owner of an endpoint's pod. Envoy reports it with each call, so that the agent knows whose pod
// was called, also after the pod is gone.
func ownerMetadata(c *nodecache.Common) *corev3.Metadata {
	_, name, _ := strings.Cut(c.OwnerName, "/")
	return &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{callstats.EndpointMetadata: {
		Fields: map[string]*structpb.Value{callstats.EndpointOwner: structpb.NewStringValue(c.Namespace + "/" + name)},
	}}}
}

// encodeMetadata returns metadata with the same encoding, whose fields cannot be read. Encoding the maps of metadata
// takes longer than all the rest of an endpoint, so the endpoints of one owner share the result.
func encodeMetadata(m *corev3.Metadata) *corev3.Metadata {
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return m // encoding the assignment reports the error
	}
	encoded := &corev3.Metadata{}
	encoded.ProtoReflect().SetUnknown(raw)
	return encoded
}

// endpointAddress ends a DNS name with a dot, so that it is not looked up in the caller's search
// domains. A single label (localhost) has no dot in /etc/hosts, with which resolvers compare it.
func endpointAddress(e endpoints.Endpoint) *corev3.Address {
	switch {
	case e.Host == "":
		return tcpAddress(e.Addr.Addr().String(), e.Addr.Port())
	case strings.Contains(e.Host, "."):
		return tcpAddress(e.Host+".", e.Addr.Port())
	}
	return tcpAddress(e.Host, e.Addr.Port())
}
