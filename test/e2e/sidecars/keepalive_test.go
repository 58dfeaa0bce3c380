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

// stoppedClient has a sidecar and an open stream, and does not respond to pings.
type stoppedClient struct {
	conn    *grpc.ClientConn
	stopped atomic.Bool
	dials   atomic.Int32
	ended   chan struct{} // receives when the server's handler of a stream returns
	// checkNeighbor checks that the stream of another connection is still open.
	checkNeighbor func()
}

// Some libraries respond to pings on a thread that also computes.
func TestStoppedClientKeepsItsConnection(t *testing.T) {
	client := stopClient(t)
	time.Sleep(35 * time.Second) // longer than a sidecar waits for a caller in another pod
	client.checkNeighbor()
	client.stopped.Store(false)
	if _, err := testbed.Call(t, client.conn, "shop.Cart"); err != nil {
		t.Error(err)
	}
	if dials, ended := client.dials.Load(), len(client.ended); dials != 1 || ended != 0 {
		t.Errorf("the client connected %d times, and lost %d streams", dials, ended)
	}
}

func stopClient(t *testing.T) *stoppedClient {
	client := &stoppedClient{ended: make(chan struct{}, 2)}
	n := testbed.NewRouteNode(t)
	pod, _ := n.Serve("cart-1-a", []string{"shop.Cart"}, grpc.StreamInterceptor(
		func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			if strings.HasSuffix(info.FullMethod, "/Chat") {
				defer func() { client.ended <- struct{}{} }()
			}
			return next(srv, stream)
		}))
	n.AddService("cart", pod)
	n.Apply()
	sidecar := n.StartSidecar(t, "delta", "prod/web")
	testbed.WaitAnsweredBy(t, sidecar.Conn, "shop.Cart", "cart-1-a")
	client.conn = testbed.Dial(t, fmt.Sprint("127.0.0.1:", n.EgressPort),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			client.dials.Add(1)
			c, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
			return stoppableConn{c, &client.stopped}, err
		}))
	idle := testbed.OpenStreamTo(t, sidecar.Conn, "shop.Cart", "cart-1-a")
	client.checkNeighbor = func() { testbed.CheckStreamStays(t, idle, "cart-1-a") }
	testbed.OpenStreamTo(t, client.conn, "shop.Cart", "cart-1-a")
	client.stopped.Store(true)
	return client
}
