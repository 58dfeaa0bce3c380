//go:build integration

package tunnels_test

import (
	"bufio"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// firstBytes are what clients of other protocols send before they wait for the server.
var firstBytes = map[string]string{
	"server first":       "",
	"PostgreSQL":         "\x00\x00\x00\x08\x04\xd2\x16\x2f",
	"Redis":              "*1\r\n$4\r\nPING\r\n",
	"Redis inline":       "PING\r\n",
	"Redis inline GET":   "GET key\r\n",
	"memcached":          "get key\r\n",
	"NATS":               "CONNECT {\"verbose\":false}\r\n",
	"RTSP":               "OPTIONS * RTSP/1.0\r\nCSeq: 1\r\n\r\n",
	"SSH":                "SSH-2.0-OpenSSH_9.2\r\n",
	"TLS":                "\x16\x03\x01\x00\x05\x01\x00\x00\x01\x00",
	"start of a method":  "P",
	"start of a preface": "PRI * HTTP",
	"line break":         "\r\n",
}

// The port is only marked as gRPC. On one that is known to be gRPC, a sidecar would wait for the client.
func TestOtherProtocolsPassThroughAGRPCPort(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	start := func(id, mode string) string {
		p := n.NewPod(id, mode)
		if mode != mtls.Disabled {
			p.StartSidecar()
		}
		marked := servicePort("api", 7000)
		marked.Ports[0].AppProtocol = new("kubernetes.io/h2c")
		return n.Expose(id, marked, serveEcho(t, p, 7000).SetReady()) + ":7000"
	}
	plain, strict := start("plain-1-a", mtls.Disabled), start("strict-1-a", mtls.Strict)
	legacy, web := n.NewPod("legacy-1-a", mtls.Disabled).StartSidecar(), n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	bank := n.NewPod("bank-1-a", mtls.Strict).StartSidecar()
	for _, path := range []struct {
		from    *testbed.TLSPod
		to, way string
	}{{legacy, plain, plaintext}, {web, plain, plaintext}, {web, strict, tunneled}, {bank, strict, tunneled}} {
		path.from.WaitRedirected(path.to)
		waitConnected(t, path.from, path.to, path.way)
		t.Run(path.from.Pod.Name+" "+path.way, func(t *testing.T) {
			for name, first := range firstBytes {
				c, err := connect(t, path.from, path.to, first)
				if err != nil || c.way != path.way {
					t.Errorf("%s: got %+v, %v", name, c, err)
				} else if rest, err := c.finish(); rest != first+"bye" {
					t.Errorf("%s: the server echoes %q: %v", name, rest, err)
				}
			}
		})
		if clusters := path.from.Sidecar.Admin(t, "/clusters"); !strings.Contains(clusters, "tcp/127.") {
			t.Errorf("the connections of %s bypassed its sidecar", path.from.ID)
		}
	}
	if c, err := connect(t, bank, plain, "PING\r\n"); err == nil {
		t.Errorf("a strict pod reaches %s in %s", c.pod, c.way)
	}
}

// HTTP clients keep spare connections, on which they send their first request much later.
func TestIdleConnectionDoesNotBypassARoute(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	n.API.InstallCRDs(t, harness.GatewayCRDs(t)...)
	n.RestartAgent()
	site := serveEcho(t, n.NewPod("site-1-a", mtls.Disabled), 8080).SetReady()
	address := n.Expose("site", servicePort("http", 8080), site) + ":8080"
	web := n.NewPod("web-1-a", mtls.Disabled).StartSidecar()
	n.API.CreateRoute(t, "HTTPRoute", "site", "  - filters: [{type: RequestRedirect, requestRedirect: {hostname: elsewhere}}]")
	get := func(idle time.Duration, version string) error {
		c, err := web.Network.Dial(t.Context(), "tcp", address)
		must(t, err)
		defer c.Close()
		time.Sleep(idle)
		must(t, c.SetDeadline(time.Now().Add(testbed.Timeout)))
		fmt.Fprintf(c, "GET / HTTP/%s\r\nHost: site\r\n\r\n", version)
		response, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err == nil && response.Body.Close() == nil && response.StatusCode != http.StatusFound {
			err = fmt.Errorf("the response is %s", response.Status)
		}
		return err
	}
	rig.Eventually(t, testbed.Timeout, func() error { return get(0, "1.1") })
	must(t, get(0, "1.0"))
	must(t, get(2*time.Second, "1.1"))
	c, err := connect(t, web, address, firstBytes["Redis"])
	must(t, err)
	if rest, err := c.finish(); rest != firstBytes["Redis"]+"bye" {
		t.Errorf("another protocol on the port gets %q: %v", rest, err)
	}
}
