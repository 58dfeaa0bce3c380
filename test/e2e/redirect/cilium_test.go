//go:build integration

package redirect_test

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// Cilium and Calico's eBPF mode attach programs to the root cgroup that rewrite a Service address to a pod address on
// connect. Redirection must still see the Service address, so that calls on one connection are load-balanced across all
// pods and survive a pod's deletion.
func TestRedirectionWorksWithASocketLoadBalancer(t *testing.T) {
	n, one, _ := redirectedShop(t)
	harness.LoadBalancer(t, n.RootCgroup, netip.MustParseAddrPort("10.96.0.10:80"), netip.MustParseAddrPort("10.77.5.1:50051"))
	fixture.PinRoundRobin(n.Pods...)
	a := n.StartRedirectingAgent()
	a.WaitPart("observe", "on")
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "users-1-a") // the sidecar does not listen yet
	one.StartSidecar()
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
	conn := one.Dial("10.96.0.10:80", "users.prod.svc:80")
	answers := func() map[string]int { return fixture.CountCalls(t, conn, "shop.Users", 200) }
	if err := rig.CheckShares(answers(), map[string]float64{"users-1-a": 0.5, "users-1-b": 0.5}); err != nil {
		t.Errorf("calls on one connection: %v", err)
	}
	n.Remove(n.Pods[0]) // users-1-a
	n.Write()
	rig.Eventually(t, testbed.Timeout, func() error {
		if by := answers(); by["users-1-b"] < 200 {
			return fmt.Errorf("after a pod was deleted calls are answered by %v", by)
		}
		return nil
	})
}

// Cilium detaches all programs from the root cgroup when it starts. If that fails, Cilium does
// not start. Programs of a running or stopped agent must not prevent it.
func TestCiliumCanDetachProgramsOfTheRootCgroup(t *testing.T) {
	n, one, _ := redirectedShop(t)
	a := n.StartRedirectingAgent()
	a.WaitPart("observe", "on")
	one.StartSidecar()
	for range 2 {
		if err := harness.DetachAll(n.RootCgroup); err != nil {
			t.Error(err)
		}
		WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
		a.Stop()
	}
}

// A redirected connection terminates at the sidecar, so it would stay open after its Service is deleted. The agent resets
// it, which makes the client resolve the name again.
// Its pods serve different gRPC services, so they cannot keep the connection.
func TestConnectionsToADeletedServiceAreReset(t *testing.T) {
	n, one, _ := redirectedShop(t)
	n.StartRedirectingAgent()
	one.StartSidecar()
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
	conn := one.Dial("10.96.0.10:80", "users")
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a", "users-1-b")
	n.Objects = nil
	n.Write()
	// The address is not redirected any more. The test's server still listens there, so a new connection reaches it.
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "directly")
}
