//go:build integration

package mtls_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestForceDeletedPodStaysStrict(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart := n.NewPod("cart-1-a", mtls.Strict, func(p *corev1.Pod) {
		p.Annotations = map[string]string{annotations.PlaintextPorts: "9090"}
	})
	serveHTTP(t, cart.StartSidecar().Serve(cartService), "9090")
	stock, legacy := startServer(n, "stock-1-a", mtls.Strict, stockService), n.NewPod("legacy-1-a", mtls.Disabled)
	checkStrict := func() {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			_, err := get(t, legacy, cart.IP+":9090")
			return err
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		c, err := legacy.Network.Dial(ctx, "tcp", cart.IP+":50051")
		if err == nil {
			c.Close()
		}
		if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("a plaintext connection to the deleted pod was not dropped: %v", err)
		}
	}

	n.API.Remove(t, cart.Pod)
	n.API.Remove(t, stock.Pod)
	rig.Eventually(t, testbed.Timeout, func() error {
		if out := n.Agent.Run("tls", "status"); strings.Contains(out, "-1-a") {
			return fmt.Errorf("the agent still has the pods:\n%s", out)
		}
		return nil
	})
	checkStrict()

	t.Log("a new agent, which has never seen the pods or their sidecars")
	cart.Sidecar.Stop()
	stock.Sidecar.Stop()
	n.RestartAgent("--state-dir", "")
	checkStrict()

	t.Log("a pod without mTLS reuses an address")
	n.NewPodAt("plain-1-a", mtls.Disabled, stock.IP).Serve(stockService)
	testbed.WaitAnsweredBy(t, legacy.Dial(stock.IP+":50051"), stockService, "plain-1-a")
	checkStrict()

	t.Log("the network plugin tears down the sandbox")
	link, err := n.Network.LinkByName(cart.Link)
	must(t, err)
	must(t, n.Network.LinkDel(link))
	n.Agent.WaitPart("strict", "on: no mTLS pods")
}
