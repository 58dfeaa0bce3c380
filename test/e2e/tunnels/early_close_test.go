//go:build integration

package tunnels_test

import (
	"io"
	"net"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Envoy's listener filters drop a connection whose client has already finished, so no hop of a tunnel may have one.
func TestClientThatHalfClosesImmediatelyGetsItsResponse(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	web := n.NewPod("web-1-a", mtls.Strict)
	web.Envoy.Concurrency = 2 // as injected
	web.StartSidecar()
	for _, version := range []string{"4", "5"} {
		db := n.NewPod("db"+version+"-1-a", mtls.Strict, declare(5432), testbed.WithBootstrapVersion(version))
		address := serveEcho(t, db.StartSidecar(), 5432).IP + ":5432"
		waitConnected(t, web, address, tunneled)
		for i := range 100 {
			c, err := dialTCP(t, web, address)
			must(t, err)
			request := strings.Repeat("x", i%2)
			_, err = io.WriteString(c, request)
			must(t, err)
			must(t, c.(*net.TCPConn).CloseWrite())
			if got, err := io.ReadAll(c); !strings.HasSuffix(string(got), "\n"+request+"bye") {
				t.Fatalf("connection %d to %s received %q: %v", i, db.ID, got, err)
			}
		}
	}
}
