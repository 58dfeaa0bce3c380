package testbed

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/fingerpost/fingerpost/demo"
)

var traceHeaders = []string{"traceparent", "tracestate", "baggage", "b3", "x-b3-traceid", "x-client-trace-id", "x-request-id"}

// ParentSpan is the span ID in [TraceParent].
const ParentSpan = "5555555566666666"

// TraceID returns a trace ID for a number.
func TraceID(n int) string { return fmt.Sprintf("%032x", n) }

// TraceParent returns a W3C traceparent header.
func TraceParent(trace, flags string) string { return "00-" + trace + "-" + ParentSpan + "-" + flags }

// EchoTraceHeaders makes a server return the trace headers of each unary call as the response metadata "got-NAME".
func EchoTraceHeaders() grpc.ServerOption {
	return grpc.ChainUnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		got := metadata.MD{}
		for _, name := range traceHeaders {
			got.Set("got-"+name, metadata.ValueFromIncomingContext(ctx, name)...)
		}
		if err := grpc.SetHeader(ctx, got); err != nil {
			return nil, err
		}
		return next(ctx, req)
	})
}

// CallTraced calls a server with [EchoTraceHeaders], and checks that it receives exactly the given names and values.
func CallTraced(t *testing.T, conn *grpc.ClientConn, service string, headers ...string) {
	t.Helper()
	sent := metadata.Pairs(headers...)
	var got metadata.MD
	if _, err := demo.Say(metadata.NewOutgoingContext(WithTimeout(t), sent), conn, service, grpc.Header(&got)); err != nil {
		t.Fatal(err)
	}
	for _, name := range traceHeaders {
		if !slices.Equal(got["got-"+name], sent[name]) {
			t.Fatalf("%s arrived as %q, sent %s", name, got["got-"+name], strings.Join(headers, " "))
		}
	}
}

// CheckTracing checks that a sidecar passes on trace headers unchanged, follows the application's sampling decision, and
// names its spans after the workload. It uses the trace IDs from first to first+9.
func CheckTracing(t *testing.T, c *Collector, conn *grpc.ClientConn, service string, first int, workload string) {
	t.Helper()
	unsampled := TraceID(first)
	for _, headers := range [][]string{
		nil,
		{"x-request-id", "00000000-1111-4222-8333-444444444444"},
		{"x-request-id", "00000000-1111-9222-8333-444444444444", "traceparent", TraceParent(unsampled, "00")},
		{"x-client-trace-id", "debug", "traceparent", TraceParent(unsampled, "00"), "tracestate", "vendor=a"},
		{"traceparent", "not a trace"},
		{"b3", TraceID(first+1) + "-" + ParentSpan + "-1", "x-b3-traceid", TraceID(first + 1)},
	} {
		CallTraced(t, conn, service, headers...)
	}
	for i, sent := range []struct {
		flags string
		more  []string
	}{
		{"01", nil},
		{"01", []string{"x-request-id", "req-4711"}},
		{"03", []string{"x-request-id", "00000000-1111-4222-8333-444444444444", "tracestate", "a=1,b=2", "baggage", "user=7"}},
	} {
		trace := TraceID(first + 2 + i)
		span := c.WaitSpan(t, trace, func() {
			CallTraced(t, conn, service, append(sent.more, "traceparent", TraceParent(trace, sent.flags))...)
		})
		if span.Parent != ParentSpan || span.Resource["service.name"] != workload {
			t.Errorf("span %+v, want parent %s and service %s", span, ParentSpan, workload)
		}
	}
	if slices.ContainsFunc(c.Spans(), func(s Span) bool { return s.Trace == unsampled }) {
		t.Error("the sidecar exported a span of a trace that the application does not sample")
	}
}
