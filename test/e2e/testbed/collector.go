package testbed

import (
	"encoding/hex"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"

	tracev1 "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// Span is a span that a [Collector] has received. IDs are hexadecimal.
type Span struct {
	Trace, Parent string
	Resource      map[string]string
}

// Collector receives spans by OTLP over gRPC.
type Collector struct {
	// Flag is the value for the agent's --tracing flag.
	Flag string

	// mu protects spans.
	mu    sync.Mutex
	spans []Span
}

// StartCollector starts a collector on an IP address of this process's network namespace.
func StartCollector(t *testing.T, ip string) *Collector {
	t.Helper()
	lis, err := net.Listen("tcp", net.JoinHostPort(ip, "0"))
	if err != nil {
		t.Fatal(err)
	}
	c := &Collector{Flag: "otlp:" + lis.Addr().String()}
	server := grpc.NewServer(grpc.UnknownServiceHandler(c.export))
	go func() { _ = server.Serve(lis) }() // ends with Stop
	t.Cleanup(server.Stop)
	return c
}

func (c *Collector) export(_ any, stream grpc.ServerStream) error {
	if method, _ := grpc.MethodFromServerStream(stream); method != "/opentelemetry.proto.collector.trace.v1.TraceService/Export" {
		return fmt.Errorf("unknown method %s", method)
	}
	var data tracev1.TracesData // has the fields of the request
	if err := stream.RecvMsg(&data); err != nil {
		return err
	}
	var spans []Span
	for _, r := range data.GetResourceSpans() {
		resource := map[string]string{}
		for _, a := range r.GetResource().GetAttributes() {
			resource[a.GetKey()] = a.GetValue().GetStringValue()
		}
		for _, scope := range r.GetScopeSpans() {
			for _, s := range scope.GetSpans() {
				spans = append(spans, Span{hex.EncodeToString(s.GetTraceId()), hex.EncodeToString(s.GetParentSpanId()), resource})
			}
		}
	}
	c.mu.Lock()
	c.spans = append(c.spans, spans...)
	c.mu.Unlock()
	return stream.SendMsg(&emptypb.Empty{})
}

// Spans returns the spans received so far.
func (c *Collector) Spans() []Span {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.spans)
}

// WaitSpan returns a span of the trace. Until one arrives, it repeats call, because Envoy exports spans in batches.
func (c *Collector) WaitSpan(t *testing.T, trace string, call func()) (span Span) {
	t.Helper()
	rig.Eventually(t, Timeout, func() error {
		call()
		spans := c.Spans()
		i := slices.IndexFunc(spans, func(s Span) bool { return s.Trace == trace })
		if i < 0 {
			return fmt.Errorf("none of %d spans is of trace %s", len(spans), trace)
		}
		span = spans[i]
		return nil
	})
	return span
}
