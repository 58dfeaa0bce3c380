package envoy

import (
	"slices"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/internal/agenttls"
)

// NodeHeader is the request header in which a sidecar sends its node id to unknown.sock.
const NodeHeader = "fingerpost-node"

// PlaceholderCluster returns a cluster that points to unknown.sock, whose server explains why the service is missing.
// Envoy requests a missing cluster only once, so without a placeholder every later call would wait until it times out
// (verified with Envoy 1.40). socket is a path or the string form of an [agenttls.Agent].
func PlaceholderCluster(ref clustername.Ref, node, socket string) *clusterv3.Cluster {
	if ref.IsTCP() {
		return emptyCluster(ref.Name) // the server speaks only HTTP
	}
	if ref.Kind == clustername.Redirected {
		node = withCluster(node, ref.Name)
	}
	filters := NodeHeaderFilters(node)
	if ref.IsShared() { // its destination is gone, and a client that keeps its connection would not notice
		filters = slices.Insert(filters, 0, closingFilters(closeAlways)...)
	}
	return placeholder(ref.Name, node, socket, filters)
}

// withCluster returns a value of [NodeHeader] that also passes the cluster name to the server, because the authority of
// a redirected call does not identify the target.
func withCluster(node, cluster string) string { return node + " " + cluster }

func placeholder(name, node, socket string, filters []*hcmv3.HttpFilter) *clusterv3.Cluster {
	options := &upstreamv3.HttpProtocolOptions{
		CommonHttpProtocolOptions: &corev3.HttpProtocolOptions{
			MaxRequestsPerConnection: number(1),          // an idle connection would use more memory than the rest of the cluster
			MaxHeadersCount:          number(maxHeaders), // servers respond through the ClusterIP fallback
			MaxResponseHeadersKb:     number(maxHeadersKb),
		},
		UpstreamProtocolOptions: explicitHTTP2(&corev3.Http2ProtocolOptions{}),
		HttpFilters:             filters,
		RetryPolicy:             retryPlaceholder(),
	}
	address := &corev3.Address{Address: &corev3.Address_Pipe{Pipe: &corev3.Pipe{Path: socket}}}
	agent, byTLS := agenttls.Parse(socket)
	if byTLS {
		options.HttpFilters, address = agent.Filters(&corev3.HeaderValue{Key: NodeHeader, Value: node}), agent.SocketAddress()
		// Disable retries. A retry keeps the headers set by the filters and may go to another cluster, which would leak
		// the caller's token to a server.
		options.RetryPolicy = &routev3.RetryPolicy{NumRetries: number(0)}
	}
	c := newCluster(name, time.Second, options)
	c.AltStatName = statName(name)
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}
	ignoreRetryPriority(c)
	c.CircuitBreakers = circuitBreakers(&nodecache.Policy{})
	c.CircuitBreakers.Thresholds[0].RetryBudget = nil // these retries only load the agent
	c.LoadAssignment = staticAssignment(name, address)
	if byTLS {
		c.ConnectTimeout = duration(agenttls.ConnectTimeout)
		c.TransportSocket = agent.TransportSocket(protocol.UnknownServerName)
	}
	return c
}

// endpointNodeFilters is like [NodeHeaderFilters], but takes the value from the endpoint's metadata. An attempt at the
// ClusterIP fallback has none, so servers do not receive the header.
func endpointNodeFilters() []*hcmv3.HttpFilter {
	return upstreamFilters(
		removeHeader(NodeHeader),
		overwriteHeader(NodeHeader, "%UPSTREAM_METADATA("+NodeHeader+":value)%"))
}

// Unready has the settings of an [UnreadyCluster].
type Unready struct {
	// Fallback is the ClusterIP, or zero. It gets the calls if the agent is unreachable, because kube-proxy knows the
	// live pods.
	Fallback endpoints.Endpoint
	// ClosesCallers selects a [refusingCluster], which does not use unknown.sock.
	ClosesCallers bool
}

// UnreadyCluster returns the placeholder for a cluster without endpoints. It points to unknown.sock, whose server
// explains why there are none or holds the call. socket must be a path.
func UnreadyCluster(name, node, socket string, u Unready, client endpoints.Client) *clusterv3.Cluster {
	if u.ClosesCallers {
		return refusingCluster(clustername.Parse(name), u.Fallback, client)
	}
	node = withCluster(node, name)
	if !u.Fallback.Addr.IsValid() {
		return placeholder(name, node, socket, NodeHeaderFilters(node))
	}
	c := placeholder(name, node, socket, endpointNodeFilters())
	c.LoadAssignment.Endpoints[0].LbEndpoints[0].Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{
		NodeHeader: {Fields: map[string]*structpb.Value{"value": structpb.NewStringValue(node)}},
	}}
	if client.TLS != endpoints.Strict { // the fallback is plaintext
		c.LoadAssignment.Endpoints = append(c.LoadAssignment.Endpoints, &endpointv3.LocalityLbEndpoints{
			LbEndpoints: []*endpointv3.LbEndpoint{lbEndpoint(u.Fallback, nil)},
			Priority:    1,
		})
	}
	if client.TLS == "" { // an agent that hangs still accepts connections
		setFallbackMetadata(c, endpoints.ClusterIP{Addr: u.Fallback.Addr}, emptyFallback)
		ignoreEjection(c)
	}
	c.OutlierDetection = outlierDetection(&nodecache.Policy{OutlierFailures: 1})
	c.OutlierDetection.Interval, c.OutlierDetection.BaseEjectionTime = duration(time.Second), duration(time.Second)
	c.OutlierDetection.MaxEjectionTime = duration(5 * time.Second)
	return c
}

// NodeHeaderFilters returns the upstream filters for a cluster that points to unknown.sock. They set [NodeHeader] to
// the node id, overwriting any value from the application.
func NodeHeaderFilters(node string) []*hcmv3.HttpFilter {
	return upstreamFilters(overwriteHeader(NodeHeader, strings.ReplaceAll(node, "%", "%%"))) // escape Envoy's command operators
}
