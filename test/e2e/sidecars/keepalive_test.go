//go:build integration

package sidecars_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// stoppableConn is the connection of a client that can stop, like a process whose kernel still acknowledges packets.
type stoppableConn struct {
	net.Conn
	stopped *atomic.Bool
}

func (c stoppableConn) Write(p []byte) (int, error) {
	if c.stopped.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestServerNoticesAStoppedClient(t *testing.T) {
	ended := make(chan struct{}, 2)
	n := testbed.NewRouteNode(t)
	pod, _ := n.Serve("cart-1-a", []string{"shop.Cart"}, grpc.StreamInterceptor(
		func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			if strings.HasSuffix(info.FullMethod, "/Chat") {
				defer func() { ended <- struct{}{} }()
			}
			return next(srv, stream)
		}))
	n.AddService("cart", pod)
	n.Apply()
	sidecar := n.StartSidecar(t, "delta", "prod/web")
	testbed.WaitAnsweredBy(t, sidecar.Conn, "shop.Cart", "cart-1-a")
	var stopped atomic.Bool
	conn := testbed.Dial(t, fmt.Sprint("127.0.0.1:", n.EgressPort),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			c, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
			return stoppableConn{c, &stopped}, err
		}))
	idle := testbed.OpenStreamTo(t, sidecar.Conn, "shop.Cart", "cart-1-a")
	testbed.OpenStreamTo(t, conn, "shop.Cart", "cart-1-a")
	stopped.Store(true)
	select {
	case <-ended:
	case <-time.After(2 * time.Minute):
		t.Fatal("the server's handler is still running")
	}
	testbed.CheckStreamStays(t, idle, "cart-1-a")
}
