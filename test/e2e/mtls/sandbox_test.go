//go:build integration

package mtls_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The API server keeps the old address for longer than the agent waits to identify a sidecar.
func TestPodWithANewSandboxStartsStrict(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	n.RestartAgent("--require-identity=false") // these pods have no cgroup that would identify them
	cart, legacy := startServer(n, "cart-1-a", mtls.Strict, cartService), n.NewPod("legacy-1-a", mtls.Disabled)
	stock := startServer(n, "stock-1-a", "", stockService)
	for i, p := range []*testbed.TLSPod{cart, stock} {
		p.Server.Stop()
		p.Sidecar.Stop()
		p.IP, p.Network = fmt.Sprint(n.Address, 90+i), harness.NewNetwork(t)
		n.Network.Wire(t, p.Link+"b", p.Network, p.IP)
		p.Network.Default(t, "169.254.1.1")
		p.StartSidecarEarly()
	}

	stock.Sidecar.WaitReady(t, 3*testbed.Timeout)
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, err := cart.Sidecar.Get("/ready"); err == nil {
			t.Fatal("the strict pod's sidecar is ready before it is identified")
		}
		if out := n.Agent.Run("tls", "status"); !strings.Contains(out, "cart-1-a: it stays unready") {
			return fmt.Errorf("tls status does not report the held pod:\n%s", out)
		}
		return nil
	})

	t.Log("the permissive pod has started, and becomes strict")
	testbed.ServeInNetwork(t, stock.Network, "stock-1-a", stock.IP+":50051", stockService)
	toStock := legacy.Dial(stock.IP + ":50051")
	testbed.WaitAnsweredBy(t, toStock, stockService, "stock-1-a")
	n.LabelNamespace(mtls.Strict)
	waitRefused(t, toStock, stockService)

	t.Log("the kubelet reports the new address")
	n.API.SetReady(t, cart.Pod, false, cart.IP)
	cart.Sidecar.WaitReady(t, testbed.Timeout)
	cart.Serve(cartService)
	if _, err := get(t, legacy, cart.IP+":50051"); !isDialTimeout(err) {
		t.Errorf("a plaintext connection to the new sandbox was not dropped: %v", err)
	}
}

func isDialTimeout(err error) bool {
	var timeout interface{ Timeout() bool }
	return errors.As(err, &timeout) && timeout.Timeout()
}
