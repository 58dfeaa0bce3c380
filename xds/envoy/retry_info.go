package envoy

import (
	"encoding/base64"
	"net/http"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/nodecache"
)

// statusMessageHeader repeats the message in a rejection's status details, for [AlignStatusMessage].
const statusMessageHeader = "fingerpost-status-message"

// retryInfoHeaders returns the status details of a call that exceeds one of the limits. Without a RetryInfo,
// OpenTelemetry exporters treat RESOURCE_EXHAUSTED as permanent, and drop their data.
//
// Envoy cannot encode details per call. So the message names neither the caller nor the method, and the delay suits the
// highest rate: an early retry is only rejected again, but a client may give up rather than wait.
func retryInfoHeaders(limits []nodecache.RateLimit) []*corev3.HeaderValueOption {
	const message = "the caller exceeded its rate limit: see the server's annotation " + annotations.RateLimits
	delay := time.Minute
	for _, l := range limits {
		if l.Calls > 0 {
			delay = min(delay, l.Period/time.Duration(l.Calls))
		}
	}
	status := pack(&statuspb.Status{
		Code:    int32(codes.ResourceExhausted),
		Message: message,
		Details: []*anypb.Any{pack(&errdetails.RetryInfo{RetryDelay: duration(max(delay, time.Second))})},
	})
	return []*corev3.HeaderValueOption{
		{Header: &corev3.HeaderValue{Key: "grpc-status-details-bin", Value: base64.RawStdEncoding.EncodeToString(status.GetValue())}},
		{Header: &corev3.HeaderValue{Key: statusMessageHeader, Value: message}},
	}
}

// AlignStatusMessage modifies the route table of an mTLS caller, so that a rejection's grpc-message equals the message
// in its details. Python's grpc_status raises an exception if they differ. The server's sidecar cannot align them,
// because its listener sets grpc-message last, and must not change. Envoy adds no header whose value is empty.
func AlignStatusMessage(table *routev3.RouteConfiguration) {
	header := overwriteHeader("grpc-message", "%RESP("+statusMessageHeader+")%")
	table.ResponseHeadersToAdd = append(table.ResponseHeadersToAdd, header.GetAppend())
}

// reportAbandonedRetries gives status 503, or UNAVAILABLE, to a call that outgrows [bodyLimit] while it waits for a
// retry. Envoy responds with 507, which gRPC reports as UNKNOWN, and which clients do not retry.
func reportAbandonedRetries(m *hcmv3.HttpConnectionManager) {
	abandoned := &hcmv3.ResponseMapper{
		Filter:     codeIsAtLeast(http.StatusInsufficientStorage),
		StatusCode: number(http.StatusServiceUnavailable),
	}
	m.LocalReplyConfig = &hcmv3.LocalReplyConfig{Mappers: slices.Insert(m.GetLocalReplyConfig().GetMappers(), 0, abandoned)}
}
