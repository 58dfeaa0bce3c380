package calls

import (
	"context"
	"time"

	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/tap"
)

// An exiting Envoy writes its last report and closes the connection, without waiting for the agent. For a short Job,
// that is the only report, and it also opens the stream.

const (
	// reportWindow is the flow control window in bytes. Envoy discards what does not fit, and a stream's first message
	// has 60 kB of extension names. A larger window would exceed the socket's buffer.
	reportWindow = 256 << 10
	// lingerTime is how long a metrics stream remains readable after it was closed.
	lingerTime = time.Second
)

// ServerOptions returns the options with which a gRPC server receives the last report of an exiting sidecar.
func ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.StaticStreamWindowSize(reportWindow),
		grpc.StaticConnWindowSize(reportWindow),
		grpc.InTapHandle(linger),
	}
}

// linger delays the cancellation of metrics streams, because gRPC discards the unread messages of a canceled stream.
func linger(ctx context.Context, info *tap.Info) (context.Context, error) {
	if info.FullMethodName != metricsservice.MetricsService_StreamMetrics_FullMethodName {
		return ctx, nil
	}
	delayed, cancel := context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() { time.AfterFunc(lingerTime, cancel) })
	return delayed, nil
}
