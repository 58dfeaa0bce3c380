package envoy

import (
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// closeRefusedCallers drains the application's connection, unless a server has responded within the last second. A
// sidecar keeps the cluster while the agent is down, even if the Service has pods again.
const closeRefusedCallers = `local responded = 0
function envoy_on_request(call)
  if call:timestamp() - responded > 1000 then
    call:streamInfo():drainConnectionUponCompletion()
  end
end
function envoy_on_response(call)
  responded = call:timestamp()
end`

// closeRetriedCallers drains the application's connection at a call's second attempt, as a server that stops would have.
const closeRetriedCallers = `function envoy_on_request(call)
  local info = call:streamInfo()
  if info:dynamicMetadata():get("fingerpost.unready") then
    info:drainConnectionUponCompletion()
  end
  info:dynamicMetadata():set("fingerpost.unready", "attempted", true)
end`

// closedSocket is an address on which nothing listens.
const closedSocket = "@fingerpost-no-endpoints"

// refusingCluster returns the placeholder for redirected calls to a Service that refuses its callers. It sends GOAWAY,
// as the last server did. The call goes to the ClusterIP, so its result does not depend on the agent.
func refusingCluster(ref clustername.Ref, fallback endpoints.Endpoint, client endpoints.Client) *clusterv3.Cluster {
	c, options := sidecarCluster(&endpoints.Plan{Ref: ref, Settings: endpoints.Settings{AnyProtocol: ref.GRPC == ""}})
	// A refused connection is final. Once the Service has pods again, they may refuse streams or close idle connections.
	options.RetryPolicy = &routev3.RetryPolicy{RetryOn: "refused-stream", NumRetries: number(safeRetries)}
	addUpstreamLua(options, closeRefusedCallers)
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
