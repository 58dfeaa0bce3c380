//go:build integration

package sidecars_test

import (
	"errors"
	"io"
	"net"
	"testing"

	"golang.org/x/net/http2"

	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// A gRPC client sends no call before the server's SETTINGS frame, so a direct connection loses none either.
func TestCallIsRetriedIfTheServerStopsBeforeItsHandshake(t *testing.T) {
	w, n := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("cart-1-a", []string{"shop.Cart"})
	_, server := w.Serve("cart-1-b", []string{"shop.Cart"})
	n.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	server.Stop()
	dropped := dropFirstConnection(t, server.Addr())
	sidecar := n.StartSidecar(t, "delta", "prod/web")
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, err := testbed.Call(t, sidecar.Conn, "shop.Cart"); err != nil {
			t.Fatal(err)
		}
		if !notify.IsClosed(dropped) {
			return errors.New("no call has reached the stopping server")
		}
		return nil
	})
}

// dropFirstConnection accepts one connection and sends nothing. When the client's preface arrives, it closes the channel, and
// then the connection.
func dropFirstConnection(t *testing.T, addr string) <-chan struct{} {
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
		if _, err := io.CopyN(io.Discard, conn, int64(len(http2.ClientPreface))); err == nil {
			close(dropped)
		}
	}()
	return dropped
}
