package envoy

import (
	"net/http"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	ondemandv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/on_demand/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
)

// agentTimeout is how long a call or connection waits for its cluster. It covers the restart of an agent. Envoy
// ends the first wait for each cluster after 15 seconds, whatever the config source says (verified with 1.40).
const agentTimeout = 30 * time.Second

const agentTimeoutMessage = "fingerpost: the agent on this node did not send the configuration for this destination; " +
	"check the agent with kubectl fingerpost status"

// onDemandFilter returns the filter that holds a call until its cluster arrives. A running agent responds to every name
// immediately.
func onDemandFilter() *hcmv3.HttpFilter {
	return httpFilter(OnDemandFilter, &ondemandv3.OnDemand{
		Odcds: &ondemandv3.OnDemandCds{Source: overADS(15 * time.Second), Timeout: duration(agentTimeout)},
	})
}

// explainAgentTimeout gives a message to the calls whose cluster did not arrive. A route with an invalid backend has
// already set its own.
func explainAgentTimeout(m *hcmv3.HttpConnectionManager) {
	noCluster := hasFlag("NC")
	message := []*corev3.HeaderValueOption{{
		Header:       &corev3.HeaderValue{Key: "grpc-message", Value: agentTimeoutMessage},
		AppendAction: corev3.HeaderValueOption_ADD_IF_ABSENT,
	}}
	plainHTTP := &hcmv3.ResponseMapper{
		Filter:             allOf(noCluster, contentIsGRPC(false), codeIsAtLeast(http.StatusServiceUnavailable)),
		HeadersToAdd:       message,
		BodyFormatOverride: textFormat("%RESP(grpc-message)%"),
	}
	other := &hcmv3.ResponseMapper{Filter: noCluster, HeadersToAdd: message}
	m.LocalReplyConfig = &hcmv3.LocalReplyConfig{Mappers: append(m.GetLocalReplyConfig().GetMappers(), plainHTTP, other)}
}
