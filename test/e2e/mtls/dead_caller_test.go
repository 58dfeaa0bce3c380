//go:build integration

package mtls_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The server's own keepalive ends at its sidecar. All cases share one test, because each takes 30 seconds.
func TestServerNoticesACallerWhoseNodeDied(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	var open sync.Map // descriptions of the running handlers
	track := func(what string) func() {
		open.Store(&what, what)
		return func() { open.Delete(&what) }
	}
	running := func() (all []any) {
		for _, what := range open.Range {
			all = append(all, what)
		}
		return all
	}
	chat := func(from *testbed.TLSPod, address string, to *testbed.TLSPod) {
		conn := from.Dial(address)
		testbed.WaitAnsweredBy(t, conn, cartService, to.Pod.Name)
		stream, err := demo.Chat(t.Context(), conn, cartService)
		must(t, err)
		_, err = stream.Ask("hold the lock")
		must(t, err)
	}
	dead, frozen := n.NewPod("web-1-a", mtls.Strict).StartSidecar(), n.NewPod("web-1-b", mtls.Strict).StartSidecar()
	proxiedOnly := podtest.Annotation(annotations.IdentityPorts, "50051") // connections to its IP are not tunneled
	for name, edits := range map[string][]func(*corev1.Pod){"cart": nil, "stock": {proxiedOnly}} {
		p := n.NewPod(name+"-1-a", mtls.Strict, edits...).StartSidecar().Serve(cartService, grpc.StreamInterceptor(
			func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
				if strings.HasSuffix(info.FullMethod, "/Chat") {
					defer track("stream to " + name)()
				}
				return next(srv, stream)
			}))
		address := n.AddService(name, p)
		chat(dead, address, p)
		chat(dead, p.IP+":50051", p)
		if edits == nil {
			chat(frozen, address, p)
		}
		startLongPoll(n, dead, p, func() func() { return track("HTTP/1.1 request to " + name) })
		waitAcknowledged(t, p)
	}
	if got := running(); len(got) != 7 {
		t.Fatalf("running handlers: %q, want 7", got)
	}

	link, err := n.Network.LinkByName(dead.Link)
	must(t, err)
	must(t, n.Network.LinkSetDown(link))
	resume := harness.Pause(t, frozen.Sidecar.Pid())
	defer resume()
	rig.Eventually(t, 3*testbed.Timeout, func() error {
		if got := running(); len(got) > 0 {
			return fmt.Errorf("running handlers: %q", got)
		}
		return nil
	})
}

// startLongPoll sends an HTTP/1.1 request through the sidecars to a handler that runs until the request is canceled.
func startLongPoll(n *testbed.TLSNode, from, to *testbed.TLSPod, track func() (done func())) {
	t, address := n.T, to.IP+":8080"
	l := rig.Listen(t, to.Network, address)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer track()()
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})}
	t.Cleanup(func() { server.Close() })
	go func() { _ = server.Serve(l) }()

	conn, err := from.Network.Dial(testbed.WithTimeout(t), "tcp", fmt.Sprint("127.0.0.1:", n.EgressPort))
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	_, err = fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", address)
	must(t, err)
	const want = "HTTP/1.1 200"
	if got, err := io.ReadAll(io.LimitReader(conn, int64(len(want)))); string(got) != want {
		t.Fatalf("response %q: %v", got, err)
	}
}

// waitAcknowledged waits until a pod's sockets have no data in flight. TCP sends no keepalive probes before that.
func waitAcknowledged(t *testing.T, p *testbed.TLSPod) {
	rig.Eventually(t, testbed.Timeout, func() error {
		table, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/tcp", p.Sidecar.Pid()))
		for line := range strings.Lines(string(table)) {
			const established = "01"
			if f := strings.Fields(line); f[3] == established && !strings.HasPrefix(f[4], "00000000:") {
				return fmt.Errorf("data in flight: %s", line)
			}
		}
		return err
	})
}
