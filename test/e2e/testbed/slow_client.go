package testbed

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/fingerpost/fingerpost/test/harness"
)

// slowStart exceeds the second for which a sidecar waits for the first bytes of an unknown protocol.
const slowStart = 2 * time.Second

// SlowClient is a gRPC channel that waits between connecting and sending its preface, as a JVM with a CPU limit does.
type SlowClient struct {
	*grpc.ClientConn
	dials atomic.Int32
}

// DialSlowly returns a channel from a network, whose first slowDials connections are slow.
func DialSlowly(t *testing.T, network *harness.Network, addr string, slowDials int32) *SlowClient {
	t.Helper()
	c := &SlowClient{}
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := network.Dial(ctx, "tcp", addr)
		if c.dials.Add(1) <= slowDials {
			time.Sleep(slowStart)
		}
		return conn, err
	}
	var err error
	c.ClientConn, err = grpc.NewClient("passthrough:///"+addr,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// Dials returns how many connections the channel has opened.
func (c *SlowClient) Dials() int { return int(c.dials.Load()) }
