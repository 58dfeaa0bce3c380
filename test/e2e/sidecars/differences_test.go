package sidecars_test

import (
	"errors"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The tests in this file show rows of docs/reference/differences.md. If one fails, Envoy may have improved.

// startCart starts a server behind the Service cart, and the sidecar of a caller.
func startCart(t *testing.T, opts ...grpc.ServerOption) (*testbed.Sidecar, *demo.Sample) {
	n := testbed.NewRouteNode(t)
	pod, server := n.Serve("cart-1-a", []string{"shop.Cart"}, opts...)
	n.AddService("cart", pod)
	n.AddService("empty")
	n.Apply()
	sidecar := n.StartSidecar(t, "delta", "prod/web")
	testbed.WaitAnsweredBy(t, sidecar.Conn, "shop.Cart", "cart-1-a")
	return sidecar, server
}

func TestStreamOfAServerThatDiesEndsInternal(t *testing.T) {
	sidecar, server := startCart(t)
	stream := testbed.OpenStreamTo(t, sidecar.Conn, "shop.Cart", "cart-1-a")
	server.Stop()
	if err := stream.RecvMsg(&wrapperspb.StringValue{}); status.Code(err) != codes.Internal {
		t.Errorf("the stream ended with %v", err)
	}
}

func TestWaitForReadyOfTheClientHasNoEffect(t *testing.T) {
	sidecar, _ := startCart(t)
	conn := testbed.Dial(t, sidecar.Conn.Target(), grpc.WithAuthority("empty:80"))
	if _, err := testbed.Call(t, conn, "shop.Cart", grpc.WaitForReady(true)); status.Code(err) != codes.Unavailable {
		t.Errorf("the call ended with %v", err)
	}
}

// While a client is slow, Envoy leaves the rest of a response in the codec of the server's connection. It discards that
// rest when the connection closes, even if the response is complete.
func TestUnreadEndOfAStreamIsLostWhenTheServerCloses(t *testing.T) {
	const messages, size = 90, 16 << 10 // more than the sidecar's send buffer, but within its window
	send := grpc.StreamInterceptor(func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		if !strings.HasSuffix(info.FullMethod, "/Watch") {
			return next(srv, s)
		}
		err := s.RecvMsg(&wrapperspb.StringValue{})
		for i := 0; i < messages && err == nil; i++ {
			err = s.SendMsg(wrapperspb.String(strings.Repeat("x", size)))
		}
		return err
	})
	for window, isLost := range map[int32]bool{1 << 16: true, 4 << 20: false} {
		sidecar, server := startCart(t, send)
		conn := testbed.Dial(t, sidecar.Conn.Target(), grpc.WithInitialWindowSize(window), grpc.WithInitialConnWindowSize(window))
		stream, err := conn.NewStream(testbed.WithTimeout(t), &grpc.StreamDesc{ServerStreams: true}, "/shop.Cart/Watch")
		if err == nil {
			err = errors.Join(stream.SendMsg(wrapperspb.String("")), stream.CloseSend(), stream.RecvMsg(&wrapperspb.StringValue{}))
		}
		if err != nil {
			t.Fatal(err)
		}
		server.GracefulStop()
		for err == nil {
			err = stream.RecvMsg(&wrapperspb.StringValue{})
		}
		if isLost && status.Code(err) != codes.Internal || !isLost && !errors.Is(err, io.EOF) {
			t.Errorf("with a window of %d bytes the stream ended with %v", window, err)
		}
	}
}
