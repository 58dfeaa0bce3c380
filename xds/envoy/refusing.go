package envoy

import (
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// closedSocket is an address on which nothing listens.
const closedSocket = "@fingerpost-no-endpoints"

// refusingCluster returns the placeholder for redirected calls to a Service that refuses its callers. It sends GOAWAY,
// as the last server did. The call goes to the ClusterIP, so its result does not depend on the agent.
func refusingCluster(ref clustername.Ref, fallback endpoints.Endpoint, client endpoints.Client) *clusterv3.Cluster {
	c, options := sidecarCluster(&endpoints.Plan{Ref: ref, Settings: endpoints.Settings{AnyProtocol: ref.GRPC == ""}})
	// A refused connection is final. Once the Service has pods again, they may refuse streams or close idle connections.
	options.RetryPolicy = &routev3.RetryPolicy{RetryOn: "refused-stream", NumRetries: number(safeRetries)}
	addUpstreamFilter(options, closingFilters(closeRefused+closing(ref.Name))...)
	setHTTPOptions(c, options)
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}
	c.EdsClusterConfig, c.OutlierDetection = nil, nil
	c.LoadAssignment = staticAssignment(ref.Name, &corev3.Address{Address: &corev3.Address_Pipe{Pipe: &corev3.Pipe{Path: closedSocket}}})
	if fallback.Addr.IsValid() && client.TLS != endpoints.Strict { // the fallback is plaintext
		c.LoadAssignment.Endpoints[0].LbEndpoints[0] = lbEndpoint(fallback, nil)
	}
	ignoreRetryPriority(c)
	return c
}
