//go:build integration

package tunnels_test

import (
	"bufio"
	"flag"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var ephemeralPorts = flag.Int("ephemeral-ports", 100, "size of the server pod's port range; Linux's default is 28232")

// A client that closes first keeps its port in TIME_WAIT for a minute. The server's sidecar is that client for all
// callers together. Here each caller stays well within one port range, but together they exceed it.
func TestShortConnectionsOfManyCallersDoNotExhaustTheServersPorts(t *testing.T) {
	const firstPort = 32768
	n := testbed.NewTLSNode(t, nil)
	db := startDatabase(n, "db-1-a", mtls.Strict)
	address := db.IP + ":5432"
	var callers []*testbed.TLSPod
	for i := range 3 {
		p := n.NewPod(fmt.Sprint("web-1-", i), mtls.Strict).StartSidecar()
		waitConnected(t, p, address, tunneled)
		callers = append(callers, p)
	}
	db.Network.Sysctl(t, "ipv4/ip_local_port_range", fmt.Sprint(firstPort, firstPort+*ephemeralPorts-1))

	total, began := *ephemeralPorts*3/2, time.Now()
	pace := time.Tick(3 * time.Second / time.Duration(*ephemeralPorts)) // Linux needs up to 2 s to reuse a port
	for i := range total {
		<-pace
		if err := exchangeOnce(t, callers[i%len(callers)], address); err != nil {
			t.Fatalf("connection %d of %d: %v", i+1, total, err)
		}
	}
	t.Logf("%d connections with %d ports took %v", total, *ephemeralPorts, time.Since(began).Round(time.Second))
}

// exchangeOnce opens a connection to the echo server of db-1-a, and ends it before the server does.
func exchangeOnce(t *testing.T, from *testbed.TLSPod, address string) error {
	conn, err := from.Network.Dial(testbed.WithTimeout(t), "tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	must(t, conn.SetDeadline(time.Now().Add(testbed.Timeout)))
	c := &connection{TCPConn: conn.(*net.TCPConn), reader: bufio.NewReader(conn)}
	if _, err := c.reader.Peek(1); err != nil {
		return err
	}
	got, err := c.finish()
	if want := "db-1-a tunneled\nbye"; err == nil && got != want {
		return fmt.Errorf("received %q, want %q", got, want)
	}
	return err
}

// Envoy's listener filters drop a connection whose client has already finished, so no hop of a tunnel may have one.
func TestClientThatHalfClosesImmediatelyGetsItsResponse(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	web := n.NewPod("web-1-a", mtls.Strict)
	web.Envoy.Concurrency = 2 // as injected
	web.StartSidecar()
	db := n.NewPod("db-1-a", mtls.Strict, declare(5432))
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
