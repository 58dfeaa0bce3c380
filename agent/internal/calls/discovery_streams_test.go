package calls_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	lrs "github.com/envoyproxy/go-control-plane/envoy/service/load_stats/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/xds/ads"
)

// serveInBubble starts ADS and a receiver, and returns a function that makes a new connection to them.
func serveInBubble(t *testing.T, n *node) (dial func() *grpc.ClientConn) {
	o := n.options()
	o.LoadReports = sampling.NewLoadReports()
	receiver := calls.New(o)
	server := ads.NewGRPCServer(ads.New(ads.Options{}), append(calls.ServerOptions(), receiver.TrackDiscovery())...)
	receiver.Register(server)
	listener, err := bubble.Listen("unix", "ads.sock")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return func() *grpc.ClientConn {
		conn, err := grpc.NewClient("passthrough:///agent", grpc.WithContextDialer(bubble.Dialer(listener)),
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
}

func openDiscovery(t *testing.T, conn *grpc.ClientConn) (end func()) {
	ctx, cancel := context.WithCancel(t.Context())
	if _, err := discovery.NewAggregatedDiscoveryServiceClient(conn).StreamAggregatedResources(ctx); err != nil {
		t.Fatal(err)
	}
	return cancel
}

// openReports opens a load report stream that sends only its first message. It returns a function that waits for two
// seconds, and reports whether the stream has ended.
func openReports(t *testing.T, conn *grpc.ClientConn, library string) (ends func() bool) {
	stream, err := lrs.NewLoadReportingServiceClient(conn).StreamLoadStats(t.Context())
	if err == nil {
		err = stream.Send(&lrs.LoadStatsRequest{Node: &corev3.Node{Id: "shop/web-5f6b8-1", UserAgentName: library}})
	}
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for err == nil {
			_, err = stream.Recv()
		}
	}()
	return func() bool {
		time.Sleep(2 * time.Second)
		synctest.Wait()
		return notify.IsClosed(ended)
	}
}

func TestReportStreamOfGrpcJSEndsWithTheDiscoveryOfItsConnection(t *testing.T) {
	const grpcJS = "gRPC Node Pure JS"
	bubble.Run(t, func(t *testing.T) {
		dial := serveInBubble(t, newNode(t))
		openDiscovery(t, dial()) // another process of the pod

		conn := dial()
		ends := openReports(t, conn, grpcJS)
		time.Sleep(100 * time.Millisecond)
		endFirst := openDiscovery(t, conn)
		if ends() {
			t.Fatal("the stream of a client that reconnected has ended")
		}
		endFirst()
		time.Sleep(100 * time.Millisecond)
		endSecond := openDiscovery(t, conn)
		if ends() {
			t.Fatal("the stream of a client with a new channel has ended")
		}
		endSecond()
		if !ends() {
			t.Error("the stream outlives the last channel")
		}

		if !openReports(t, dial(), grpcJS)() {
			t.Error("the stream of a client that closed its channel while the agent was down remains")
		}
		if openReports(t, dial(), "gRPC Go")() {
			t.Error("the stream of another library has ended")
		}
	})
}
