package envoy

import (
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// RuntimeShedding is the runtime key that is 100 while the agent limits any of a sidecar's clusters.
const RuntimeShedding = "fingerpost.shedding"

const (
	sheddingMetadata = "fingerpost.shedding"
	// Envoy evaluates all of a mapper's ADD_IF_ABSENT headers before it adds one, so the listeners
	// append a comma and overflowMessage to sheddingMessage.
	sheddingMessage = "fingerpost: the service is overloaded, and load shedding rejected this call; retry with backoff " +
		"(the following hint does not apply)"
	overflowMessage = "fingerpost: overflow: too many calls in flight; see fingerpost.dev/max-requests"
)

// MaxRequestsKey returns the runtime key that overrides a cluster's limit for calls in flight.
func MaxRequestsKey(cluster string) string {
	return "circuit_breakers." + cluster + ".default.max_requests"
}

// allowShedding gives a cluster the texts for [explainShedding]. Envoy adds no empty header, so the overflows of other
// clusters stay unmarked.
func allowShedding(c *clusterv3.Cluster) {
	c.Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{
		sheddingMetadata: {Fields: map[string]*structpb.Value{
			"name":    structpb.NewStringValue(callstats.Shed),
			"message": structpb.NewStringValue(sheddingMessage),
		}},
	}}
}

// explainShedding marks the calls that exceed the agent's limit, and gives them a message.
func explainShedding(m *hcmv3.HttpConnectionManager, o ListenerOptions) {
	text := func(key string) string { return "%CLUSTER_METADATA(" + sheddingMetadata + ":" + key + ")%" }
	message := func(value string) *corev3.HeaderValueOption {
		return &corev3.HeaderValueOption{
			Header:       &corev3.HeaderValue{Key: "grpc-message", Value: value},
			AppendAction: corev3.HeaderValueOption_ADD_IF_ABSENT,
		}
	}
	isShedding := isSampled()
	isShedding.GetRuntimeFilter().RuntimeKey = RuntimeShedding
	overflow := allOf(hasFlag("UO"), isShedding)

	// A failed call whose retry was denied also has the flag UO. Only the first matching mapper applies.
	failed := &hcmv3.ResponseMapper{Filter: allOf(overflow, hasFlag("UF", "UC", "UR", "UT", "LR", "UPE"))}
	if o.isRedirected {
		failed.HeadersToAdd = []*corev3.HeaderValueOption{deadlineStatusHeader()} // see addDeadlineStatus
	}
	shed := &hcmv3.ResponseMapper{
		Filter:             overflow,
		HeadersToAdd:       append(markRejection(text("name")), message(text("message")), message(overflowMessage)),
		BodyFormatOverride: textFormat("%RESP(grpc-message)%"), // Envoy replaces that header with the body
	}
	m.LocalReplyConfig = &hcmv3.LocalReplyConfig{Mappers: append(m.GetLocalReplyConfig().GetMappers(), failed, shed)}
}
