//go:build integration

package tunnels_test

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Exec probes and exporters dial the pod's IP. In a tunnel, the pod's own policies would deny them.
func TestPodReachesItsOwnAddressesWithoutItsSidecar(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart := n.NewPod("cart-1-a", mtls.Strict, declare(5432)).StartSidecar().Serve(cartService)
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	addIPv6(n, web)
	ipv6 := addIPv6(n, cart)
	addresses := []string{cart.IP + ":50051", cart.IP + ":5432", "[" + ipv6 + "]:50051", "[" + ipv6 + "]:5432"}
	for _, address := range addresses[1:] {
		testbed.ServeInNetwork(t, cart.Network, "cart-1-a", address, cartService)
	}
	cart.Pod = n.API.SetReady(t, cart.Pod, true, cart.IP, ipv6) // after the sidecar has connected
	for _, address := range addresses {
		web.WaitRedirected(address)
	}
	checkDirect := func() {
		t.Helper()
		for _, address := range addresses {
			var used peer.Peer
			if _, err := testbed.Call(t, cart.Dial(address), cartService, grpc.Peer(&used)); err != nil {
				t.Errorf("the call to %s failed: %v", address, err)
			} else if used.LocalAddr.(*net.TCPAddr).IP.IsLoopback() {
				t.Errorf("the connection to %s is redirected", address)
			}
		}
	}
	checkDirect()

	rig.Eventually(t, testbed.Timeout, func() error {
		out, errs, code := testbed.RunCommand(t, "explain", "call", "-o", "wide", "/"+cartService+"/Say", "--from", cart.ID,
			"--authority", addresses[0], "--admin-socket", n.AdminSocket)
		out = strings.Join(strings.Fields(out+errs), " ")
		if code != 0 || !strings.Contains(out, "the caller's own address") || strings.Contains(out, "plaintext") {
			return fmt.Errorf("explain exited with %d: %s", code, out)
		}
		return nil
	})

	n.Agent.Kill()
	cart.Sidecar.Stop()
	checkDirect()
}
