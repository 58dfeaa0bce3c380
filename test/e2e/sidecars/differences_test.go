//go:build integration

package sidecars_test

import (
	"errors"
	"io"
	"net"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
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

func TestCallIsLostIfTheServerStopsBeforeItsHandshake(t *testing.T) {
	for want, settings := range map[codes.Code]map[string]string{
		codes.Unavailable: nil,
		codes.OK:          {annotations.RetryOn: "reset"},
	} {
		t.Run(want.String(), func(t *testing.T) {
			w, n := testbed.NewManifest(t), testbed.NewNode(t)
			stays, _ := w.Serve("cart-1-a", []string{"shop.Cart"})
			stops, server := w.Serve("cart-1-b", []string{"shop.Cart"})
			stays.Annotations, stops.Annotations = settings, settings
			n.StartAgent(t, "--source", w.Write().Source()).WaitReady()
			server.Stop()
			dropped := dropFirstCall(t, server.Addr())
			sidecar := n.StartSidecar(t, "delta", "prod/web")
			var err error
			rig.Eventually(t, testbed.Timeout, func() error {
				if _, err = testbed.Call(t, sidecar.Conn, "shop.Cart"); !notify.IsClosed(dropped) {
					return errors.New("no call has reached the stopping server")
				}
				return nil
			})
			if status.Code(err) != want {
				t.Errorf("the call ended with %v", err)
			}
		})
	}
}

// dropFirstCall accepts one connection and sends nothing. When a call arrives, it closes the channel, and then the connection.
func dropFirstCall(t *testing.T, addr string) <-chan struct{} {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	dropped := make(chan struct{})
	go func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		l.Close()
		_, err = io.CopyN(io.Discard, conn, int64(len(http2.ClientPreface)))
		for framer := http2.NewFramer(nil, conn); err == nil; {
			var frame http2.Frame
			if frame, err = framer.ReadFrame(); err == nil && frame.Header().Type == http2.FrameData {
				close(dropped)
				return
			}
		}
	}()
	return dropped
}

// startUnread opens a stream from a client with a fixed window, on which the server sends its responses and returns. It
// reads only the headers. Sizes are in KiB.
func startUnread(t *testing.T, window, size int32, halfCloses bool) (grpc.ClientStream, *testbed.Sidecar, *demo.Sample) {
	send := grpc.StreamInterceptor(func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		if !strings.HasSuffix(info.FullMethod, "/Chat") {
			return next(srv, s)
		}
		if halfCloses {
			if err := s.RecvMsg(&wrapperspb.StringValue{}); !errors.Is(err, io.EOF) {
				return err
			}
		}
		var err error
		for sent := int32(0); sent < size && err == nil; sent += 16 {
			err = s.SendMsg(wrapperspb.String(strings.Repeat("x", 16<<10)))
		}
		return err
	})
	sidecar, server := startCart(t, send)
	conn := testbed.Dial(t, sidecar.Conn.Target(), grpc.WithInitialWindowSize(window<<10), grpc.WithInitialConnWindowSize(window<<10))
	stream, err := conn.NewStream(testbed.WithTimeout(t), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/shop.Cart/Chat")
	if err == nil && halfCloses {
		err = stream.CloseSend()
	}
	if err == nil {
		_, err = stream.Header()
	}
	if err != nil {
		t.Fatal(err)
	}
	return stream, sidecar, server
}

// readToEnd returns the status of a stream.
func readToEnd(stream grpc.ClientStream) codes.Code {
	for {
		if err := stream.RecvMsg(&wrapperspb.StringValue{}); errors.Is(err, io.EOF) {
			return codes.OK
		} else if err != nil {
			return status.Code(err)
		}
	}
}

// While a client is slow, Envoy leaves the rest of a response in the codec of the server's connection. It discards that
// rest when the connection closes, even if the response is complete.
func TestUnreadEndOfAStreamIsLostWhenTheServerCloses(t *testing.T) {
	for _, c := range []struct {
		window, size int32
		want         codes.Code
	}{
		{64, 368, codes.OK},
		{64, 992, codes.Internal}, // more than the sidecar's send buffer, but within its window
		{4096, 992, codes.OK},
	} {
		stream, _, server := startUnread(t, c.window, c.size, true)
		server.GracefulStop()
		if got := readToEnd(stream); got != c.want {
			t.Errorf("%d KiB with a window of %d KiB ended with %v, want %v", c.size, c.window, got, c.want)
		}
	}
}

func TestResponsesBeyondTheClientsWindowAreLostIfTheServerEndsFirst(t *testing.T) {
	isActive := regexp.MustCompile(`shop\.Cart::.*::rq_active::[1-9]`)
	for window, want := range map[int32]codes.Code{64: codes.Internal, 4096: codes.OK} {
		stream, sidecar, _ := startUnread(t, window, 256, false)
		sidecar.WaitFor(t, testbed.Timeout, func() error {
			if isActive.MatchString(sidecar.Admin(t, "/clusters")) {
				return errors.New("the server has not ended the stream")
			}
			return nil
		})
		if got := readToEnd(stream); got != want {
			t.Errorf("with a window of %d KiB the stream ended with %v, want %v", window, got, want)
		}
	}
}
