//go:build integration

package tunnels_test

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// startDatabase starts a ready pod with an echo server on port 5432.
func startDatabase(n *testbed.TLSNode, id, mode string) *testbed.TLSPod {
	p := n.NewPod(id, mode, declare(5432))
	if mode != mtls.Disabled {
		p.StartSidecar()
	}
	return serveEcho(n.T, p, 5432).SetReady()
}

func TestDeclaredPortsAreTunneledWhateverThePodsReadiness(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	db := n.NewPod("db-1-a", mtls.Permissive, declare(5432, 9090, 9091),
		podtest.Annotation(annotations.PlaintextPorts, "9090"), podtest.Annotation(annotations.ExcludePorts, "9091"))
	serveEcho(t, db.StartSidecar(), 5432, 6379, 7000, 9090, 9091)
	web, legacy := n.NewPod("web-1-a", mtls.Strict).StartSidecar(), n.NewPod("legacy-1-a", mtls.Disabled).StartSidecar()

	t.Log("not ready")
	open := waitConnected(t, web, db.IP+":5432", tunneled)
	if peer := open.RemoteAddr().String(); peer != db.IP+":5432" {
		t.Errorf("the application sees the peer %s", peer)
	}
	checkConnected(t, legacy, db.IP+":5432", plaintext)
	for _, port := range []string{":7000", ":9090", ":9091"} { // undeclared, plaintext, excluded
		checkConnected(t, web, db.IP+port, plaintext)
	}

	t.Log("ready, with a port that only a Service declares")
	cache := n.Expose("cache", servicePort("redis", 6379), db.SetReady()) + ":6379"
	waitConnected(t, web, cache, tunneled)
	waitConnected(t, web, db.IP+":6379", tunneled)
	checkConnected(t, legacy, cache, plaintext)

	t.Log("terminating and not ready")
	n.API.Terminate(t, db.Pod)
	n.API.SetReady(t, db.Pod, false)
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, err := connect(t, web, cache, ""); !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("a Service without ready endpoints does not refuse the connection: %w", err)
		}
		return nil
	})
	checkConnected(t, web, db.IP+":5432", tunneled)
	open.checkEchoes(t)
}

func TestTunnelCarriesBytesAndHalfClosesUnchanged(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	db := serveEcho(t, n.NewPod("db-1-a", mtls.Strict, declare(5432, 5433)).StartSidecar(), 5432)
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	c := waitConnected(t, web, db.IP+":5432", tunneled)
	captured := n.Network.Capture(t, web.Link, "secret")

	// A client that does not read must not stall the other tunnels on the same TLS connection.
	for range 4 {
		stalled := waitConnected(t, web, db.IP+":5432", tunneled)
		must(t, stalled.SetWriteDeadline(time.Now().Add(300*time.Millisecond)))
		_, _ = stalled.Write(make([]byte, 64<<20))
	}
	sent, written := strings.Repeat("secret\x00\xff", 1<<20), make(chan error, 1)
	go func() {
		_, err := io.WriteString(c, sent)
		written <- errors.Join(err, c.CloseWrite())
	}()
	if got, err := io.ReadAll(c.reader); string(got) != sent+"bye" || err != nil {
		t.Errorf("received %d of %d bytes: %v", len(got), len(sent)+len("bye"), err)
	}
	must(t, <-written)
	if packets, plain := captured(); packets < 100 || plain > 0 {
		t.Errorf("%d of %d packets have plaintext", plain, packets)
	}
	if _, err := connect(t, web, db.IP+":5433", ""); !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("a connection to a closed port ends with %v", err)
	}
}

func TestServiceTunnelsReachTheEndpointsThatAcceptThem(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	a, b := startDatabase(n, "db-2-a", mtls.Permissive), startDatabase(n, "db-2-b", mtls.Permissive)
	old := startDatabase(n, "db-1-a", mtls.Disabled)
	web, bank := n.NewPod("web-1-a", mtls.Permissive).StartSidecar(), n.NewPod("bank-1-a", mtls.Strict).StartSidecar()
	affinity := servicePort("sql", 5432)
	affinity.SessionAffinity = corev1.ServiceAffinityClientIP
	mixed := n.Expose("mixed", servicePort("sql", 5432), old, a) + ":5432"
	sticky, all := n.Expose("sticky", affinity, a, b)+":5432", n.Expose("all", servicePort("sql", 5432), a, b)+":5432"
	reached := func(from *testbed.TLSPod, address, way string) map[string]bool {
		waitConnected(t, from, address, way)
		pods := map[string]bool{}
		for range 20 {
			c, err := connect(t, from, address, "")
			must(t, err)
			pods[c.pod+" "+c.way] = true
		}
		return pods
	}
	if pods := reached(web, all, tunneled); len(pods) != 2 || !pods["db-2-a tunneled"] || !pods["db-2-b tunneled"] {
		t.Errorf("connections reach %v, want both pods", pods)
	}
	if pods := reached(web, sticky, tunneled); len(pods) != 1 {
		t.Errorf("connections with session affinity reach %v", pods)
	}
	if pods := reached(bank, mixed, tunneled); len(pods) != 1 || !pods["db-2-a tunneled"] {
		t.Errorf("a strict caller reaches %v, want only the pod with mTLS", pods)
	}
	if pods := reached(web, mixed, plaintext); !pods["db-1-a plaintext"] {
		t.Errorf("a permissive caller reaches %v, want the pod without a sidecar too", pods)
	}
}

func TestEgressPortCanBeTheTunnelPort(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	n.RestartAgent("--egress-port", fmt.Sprint(redirection.TunnelPort))
	db, web := startDatabase(n, "db-1-a", mtls.Strict).Serve(cartService), n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	waitConnected(t, web, db.IP+":5432", tunneled)
	testbed.WaitAnsweredBy(t, web.Dial(fmt.Sprint("127.0.0.1:", redirection.TunnelPort)), cartService, "db-1-a")
}

func TestPermissiveConnectionsNeedNoAgent(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	db, vault := startDatabase(n, "db-1-a", mtls.Permissive), startDatabase(n, "vault-1-a", mtls.Strict)
	unused := startDatabase(n, "unused-1-a", mtls.Permissive)
	web, bank := n.NewPod("web-1-a", mtls.Permissive).StartSidecar(), n.NewPod("bank-1-a", mtls.Strict).StartSidecar()
	waitConnected(t, bank, unused.IP+":5432", tunneled)
	waitConnected(t, web, vault.IP+":5432", tunneled)
	open := waitConnected(t, web, db.IP+":5432", tunneled)

	n.Agent.Kill()
	checkConnected(t, web, unused.IP+":5432", plaintext) // the sidecar could not get a cluster
	checkConnected(t, web, vault.IP+":5432", tunneled)
	checkConnected(t, bank, unused.IP+":5432", tunneled)
	open.checkEchoes(t)

	before := web.Sidecar.ChangeCounts()
	n.RestartAgent()
	n.Agent.WaitAccepted(web.ID, "lds", "cds", "eds")
	testbed.CheckSame(t, "after the restart", before, web.Sidecar.ChangeCounts())
	waitConnected(t, web, unused.IP+":5432", tunneled)
	open.checkEchoes(t)
}

func TestPermissiveConnectionsNeedNoCertificate(t *testing.T) {
	n := testbed.NewTLSNode(t, func(o *controller.Options) {
		o.CertificateLifetime, o.RotationDelay = 10*time.Second, time.Second
	})
	db, web := startDatabase(n, "db-1-a", mtls.Permissive), n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	open := waitConnected(t, web, db.IP+":5432", tunneled)

	n.StopController()
	late := startDatabase(n, "late-1-a", mtls.Permissive)
	waitConnected(t, late, db.IP+":5432", plaintext)
	waitConnected(t, web, late.IP+":5432", plaintext)
	waitConnected(t, web, db.IP+":5432", plaintext) // once the certificates expire
	open.checkEchoes(t)

	n.StartController()
	waitConnected(t, late, db.IP+":5432", tunneled)
	waitConnected(t, web, late.IP+":5432", tunneled)
}
