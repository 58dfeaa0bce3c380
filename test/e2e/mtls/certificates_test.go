//go:build integration

package mtls_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func shortLifetimes(o *controller.Options) {
	o.CertificateLifetime, o.RotationDelay = 10*time.Second, time.Second
}

type certificate struct {
	Serial  string    `json:"serial_number"`
	Expires time.Time `json:"expiration_time"`
}

// certificateOf returns the certificate that the pod's sidecar uses.
func certificateOf(t *testing.T, p *testbed.TLSPod) (latest certificate) {
	var all struct {
		Certificates []struct {
			Chain []certificate `json:"cert_chain"`
		}
	}
	must(t, json.Unmarshal([]byte(p.Sidecar.Admin(t, "/certs")), &all))
	for _, c := range all.Certificates { // open connections have earlier ones
		if len(c.Chain) > 0 && c.Chain[0].Expires.After(latest.Expires) {
			latest = c.Chain[0]
		}
	}
	return latest
}

func waitExpired(t *testing.T, pods ...*testbed.TLSPod) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		for _, p := range pods {
			if time.Since(certificateOf(t, p).Expires) < time.Second {
				return errors.New("the certificate is valid")
			}
		}
		return nil
	})
}

func TestCallsStayEncryptedOverANewCAAndRestartsOfTheAgent(t *testing.T) {
	n := testbed.NewTLSNode(t, shortLifetimes)
	cart := startServer(n, "cart-1-a", mtls.Permissive, cartService)
	web := n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	waitSeenAs(t, web.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "web"})
	stream := testbed.OpenStreamTo(t, web.Sidecar.Conn, cartService, "cart-1-a")
	answered, stop := callEncrypted(t, web.Sidecar.Conn, cartService)
	defer stop()
	before := cart.Sidecar.ChangeCounts()

	// Each authority has its own cluster, so each of these calls needs a handshake.
	oldCA, handshakes := issuerOf(t, cart), 0
	n.Control.ReplaceCA()
	for renewed := false; !renewed && handshakes < 20; handshakes++ {
		was := certificateOf(t, cart)
		rig.Eventually(t, testbed.Timeout, func() error {
			if certificateOf(t, cart) == was {
				return errors.New("the certificate is not renewed")
			}
			return nil
		})
		renewed = issuerOf(t, cart) != oldCA
		name := fmt.Sprint("cart", handshakes)
		n.AddService(name, cart)
		waitSeenAs(t, n.DialSidecar(t, web.Network, name+":80"), cartService, map[string]string{"cart-1-a": "web"})
	}
	if failed := web.Sidecar.Stats("ssl.(fail|connection_error)&usedonly"); len(failed) > 0 || issuerOf(t, cart) == oldCA {
		t.Errorf("after %d renewals the old CA signs, or handshakes have failed: %v", handshakes, failed)
	}

	n.Agent.Kill()
	testbed.WaitMoreCalls(t, answered)
	n.RestartAgent()
	n.Agent.WaitAccepted(cart.ID, "sds")
	testbed.WaitMoreCalls(t, answered)
	testbed.CheckStreamStays(t, stream, "cart-1-a")
	testbed.CheckSame(t, "after renewals", before, cart.Sidecar.ChangeCounts())
}

// The agent has no key after its restart, and cannot get one.
func TestSidecarsKeepTheirCertificatesWithoutAgentAndController(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart, web := startServer(n, "cart-1-a", mtls.Strict, cartService), n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	before := certificateOf(t, web)
	n.StopController()
	n.RestartAgent()
	n.Agent.WaitAccepted(web.ID, "cds")
	n.Agent.WaitAccepted(cart.ID, "cds")
	waitOutput(n, "tls status", `web-1-a +permissive +23h`, `web-1-a: .*failed to renew`)
	waitSeenAs(t, web.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "web"})
	if after := certificateOf(t, web); after != before {
		t.Errorf("the certificate was %v, and is %v", before, after)
	}
}

func TestControllerAwayForLongerThanCertificatesLive(t *testing.T) {
	n := testbed.NewTLSNode(t, shortLifetimes)
	cart, stock := startServer(n, "cart-1-a", mtls.Permissive, cartService), startServer(n, "stock-1-a", mtls.Strict, stockService)
	web, idle := n.NewPod("web-1-a", mtls.Permissive).StartSidecar(), n.NewPod("idle-1-a", mtls.Strict).StartSidecar()
	waitSeenAs(t, web.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "web"})
	waitSeenAs(t, web.Sidecar.Conn, stockService, map[string]string{"stock-1-a": "web"})
	_, stopCart := testbed.CallConstantly(t, web.Sidecar.Conn, cartService)
	defer stopCart()
	answered, stopStock := callEncrypted(t, web.Sidecar.Conn, stockService) // its connection stays open
	defer stopStock()

	n.StopController()
	late := startServer(n, "late-1-a", mtls.Permissive, "shop.v1.Late")
	if _, account, err := callAs(t, late.Sidecar.Conn, cartService); err != nil || account != plaintext {
		t.Errorf("the first call of a pod without a certificate comes from %q: %v", account, err)
	}
	waitSeenAs(t, web.Sidecar.Conn, "shop.v1.Late", map[string]string{"late-1-a": plaintext})
	waiting := n.NewPod("stock-1-b", mtls.Strict).StartSidecarEarly()

	waitExpired(t, cart, stock, web, idle)
	testbed.WaitMoreCalls(t, answered)
	if pod, err := testbed.Call(t, idle.Sidecar.Conn, cartService); err == nil {
		t.Errorf("%s answers a strict caller with expired certificates", pod)
	}
	if state, err := waiting.Sidecar.Get("/ready"); err == nil {
		t.Errorf("a strict sidecar without a certificate is %s", state)
	}
	waitOutput(n, "tls status", `web-1-a +permissive +expired`, `late-1-a +permissive +none`, `late-1-a: .*controller`, `idle-1-a: .*handshakes? failed`)
	if left := n.Agent.Metric("fingerpost_pod_certificate_remaining_ratio"); left != "0" {
		t.Errorf("certificates have %s of their life left", left)
	}

	n.StartController()
	waiting.Sidecar.WaitReady(t, testbed.Timeout)
	waitSeenAs(t, late.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "late"})
	waitSeenAs(t, web.Sidecar.Conn, "shop.v1.Late", map[string]string{"late-1-a": "web"})
	waitSeenAs(t, idle.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "idle"})
}
