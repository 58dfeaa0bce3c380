//go:build integration

package mtls_test

import (
	"errors"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// With the default lifetime, a stream's token is too old for a renewal, so the agent makes the sidecar reconnect. The
// agent of this test is built with a shorter token age; see agent/internal/mtls/certificates/fault_inject.go.
func TestRenewalByANewStream(t *testing.T) {
	program := testbed.BuildWithFaults(t)
	t.Setenv("FINGERPOST_TEST_TOKEN_AGE", "5s")
	n := testbed.NewTLSNode(t, func(o *controller.Options) { o.CertificateLifetime = 20 * time.Second })
	n.AgentProgram = program
	n.RestartAgent()

	cart, web := startServer(n, "cart-1-a", mtls.Strict, cartService), n.NewPod("web-1-a", mtls.Permissive)
	web.Bootstrap.AgentAddress = n.Address // as in a restricted namespace
	conn := web.StartSidecar().Dial(n.AddService("cart", cart))
	waitSeenAs(t, conn, cartService, map[string]string{"cart-1-a": "web"})
	stream := testbed.OpenStreamTo(t, conn, cartService, "cart-1-a")
	answered, stop := callEncrypted(t, conn, cartService)
	defer stop()

	const streamsByToken = `fingerpost_ads_callers_total{method="token"}`
	streams := n.Agent.Metric(streamsByToken)
	cartBefore, webBefore := certificateOf(t, cart), certificateOf(t, web)
	rig.Eventually(t, testbed.Timeout, func() error {
		switch {
		case n.Agent.Metric(streamsByToken) == streams:
			return errors.New("the sidecar has not opened a new stream")
		case certificateOf(t, cart) == cartBefore || certificateOf(t, web) == webBefore:
			return errors.New("the certificates are not renewed")
		}
		return nil
	})
	testbed.WaitMoreCalls(t, answered)
	testbed.CheckStreamStays(t, stream, "cart-1-a")
	waitSeenAs(t, web.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "web"}) // needs a new handshake
}
