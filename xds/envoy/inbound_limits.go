package envoy

import (
	"slices"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	celfilterv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/filters/cel/v3"
	limitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/connection_limit/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Limits of the inbound listener. Any pod with a certificate can connect, even if the rules
// deny all its calls. The bootstrap's overload manager bounds the memory of all connections together.
const (
	// maxInboundConnections is more than one IP address can open. An HTTP/1.1 caller needs a connection per request.
	maxInboundConnections = 1 << 16
	// maxInboundStreams is per connection; see [spreadStreams]. It is low, because Envoy frees rejected requests only
	// after it has read from all connections.
	maxInboundStreams = 128
	// The resets per connection. A caller resets a stream for each call that is canceled or reaches its deadline.
	inboundResetBurst, inboundResetsPerSecond = 2_000, 2_000
	// The request headers. gRPC's C and Java servers accept 8 KiB by default, nginx 32 KiB, and Envoy 60 KiB.
	maxInboundHeaders, maxInboundHeadersKb = 1024, 128
	// inboundHeadersTimeout exceeds the network outages that a call survives; see [stallTimeout].
	inboundHeadersTimeout = 30 * time.Second
	// inboundBuffer is how many bytes Envoy reads from a connection before it serves the others, and how many it queues
	// before it pauses the connection's streams. Half of it slows uploads by a tenth, but the memory that a burst of
	// resets takes grows with it.
	inboundBuffer = 128 << 10
	// The frames that may be queued for a caller that does not read: inboundBuffer of the smallest gRPC messages, and a
	// few frames for each stream.
	maxQueuedFrames, maxQueuedControlFrames = 12_000, 4_000
)

// limitStreams replaces the values of [pinLimits], which are meant for the pod's own application.
func limitStreams(m *hcmv3.HttpConnectionManager) {
	m.CommonHttpProtocolOptions.MaxHeadersCount = number(maxInboundHeaders)
	m.MaxRequestHeadersKb = number(maxInboundHeadersKb)
	m.RequestHeadersTimeout = duration(inboundHeadersTimeout)
	o := m.Http2ProtocolOptions
	o.MaxConcurrentStreams = number(maxInboundStreams)
	o.StreamResetBurst = wrapperspb.UInt64(inboundResetBurst)
	o.StreamResetRate = wrapperspb.UInt64(inboundResetsPerSecond)
	o.MaxOutboundFrames = number(maxQueuedFrames)
	o.MaxOutboundControlFrames = number(maxQueuedControlFrames)
	o.MaxConsecutiveInboundFramesWithEmptyPayload = number(maxQueuedControlFrames)
	o.MaxInboundPriorityFramesPerStream = nil // Envoy's defaults
	o.MaxInboundWindowUpdateFramesPerDataFrameSent = nil
}

// errorHeader holds the reason for a response whose body [omitErrorBodies] has removed.
const errorHeader = "fingerpost-error"

// omitErrorBodies removes the body from the sidecar's own 4xx responses over HTTP/2. A caller that grants no flow
// control window could otherwise keep its rejected requests in memory. A gRPC status needs no body.
func omitErrorBodies(m *hcmv3.HttpConnectionManager) {
	m.LocalReplyConfig.Mappers = append(m.LocalReplyConfig.Mappers,
		omitBody(allOf(isForbidden(), hasErrorBody()), denial, markRejection(callstats.Denied)...),
		omitBody(hasErrorBody(), "%RESPONSE_CODE_DETAILS%"))
}

// hasErrorBody matches the responses that [omitErrorBodies] applies to.
func hasErrorBody() *accesslogv3.AccessLogFilter {
	const expression = `request.protocol == 'HTTP/2' && response.code < 500 && !(':path' in request.headers` +
		` && 'content-type' in request.headers && request.headers['content-type'].matches('^application/grpc($|[+])'))`
	return satisfies(expression)
}

func omitBody(filter *accesslogv3.AccessLogFilter, reason string, headers ...*corev3.HeaderValueOption) *hcmv3.ResponseMapper {
	return &hcmv3.ResponseMapper{
		Filter:       filter,
		Body:         inline(""),
		HeadersToAdd: append(headers, &corev3.HeaderValueOption{Header: &corev3.HeaderValue{Key: errorHeader, Value: reason}}),
	}
}

// limitConnections bounds the number of a listener's connections, and the buffers of each.
func limitConnections(l *listenerv3.Listener) {
	l.PerConnectionBufferLimitBytes = number(inboundBuffer)
	limit := &limitv3.ConnectionLimit{StatPrefix: Inbound, MaxConnections: wrapperspb.UInt64(maxInboundConnections)}
	for _, chain := range l.FilterChains {
		chain.Filters = slices.Insert(chain.Filters, 0, networkFilter("envoy.filters.network.connection_limit", limit))
	}
}

// satisfies returns a filter for a CEL expression.
func satisfies(expression string) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_ExtensionFilter{
		ExtensionFilter: &accesslogv3.ExtensionFilter{
			Name: "envoy.access_loggers.extension_filters.cel",
			ConfigType: &accesslogv3.ExtensionFilter_TypedConfig{
				TypedConfig: pack(&celfilterv3.ExpressionFilter{Expression: expression}),
			},
		},
	}}
}
