//go:build integration

package mtls_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The test bed has one agent, so the pods of the other zone have no sidecars. They stay below the limit anyway.
func TestRateLimitedCallsSpillOverToOtherZones(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	local := func(p *corev1.Pod) { p.Labels[corev1.LabelTopologyZone] = "z1" }
	remote := func(p *corev1.Pod) { p.Labels[corev1.LabelTopologyZone], p.Spec.NodeName = "z2", "n2" }
	settings := func(p *corev1.Pod) {
		p.Annotations = map[string]string{annotations.RateLimits: "20/s", annotations.Locality: "auto"}
	}
	// The delay hides the latency of the local pod's sidecar, which would also make calls spill over.
	slow := grpc.UnaryInterceptor(func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		time.Sleep(200 * time.Millisecond)
		return next(ctx, in)
	})
	web := n.NewPod("web-1-a", mtls.Permissive, local).StartSidecar()
	n.AddService("cart",
		n.NewPod("cart-1-a", mtls.Permissive, settings, local).StartSidecar().Serve(cartService, slow),
		n.NewPod("cart-2-b", mtls.Disabled, settings, remote).Serve(cartService, slow),
		n.NewPod("cart-2-c", mtls.Disabled, settings, remote).Serve(cartService, slow))
	conn := n.DialSidecar(t, web.Network, "cart:80")

	const calls, interval = 400, time.Second / 40
	callAtInterval(t, conn, calls, interval) // the agent learns the load
	rig.Eventually(t, testbed.Timeout, func() error {
		got := callAtInterval(t, conn, calls, interval)
		if near := got["cart-1-a"]; near < calls/10 || near+got["cart-2-b"]+got["cart-2-c"] < calls*9/10 {
			return fmt.Errorf("40 calls per second should fit three pods with 20 each, but ended as %v", got)
		}
		return nil
	})
}

// callAtInterval makes n calls without waiting for responses, and counts them by pod or error code.
func callAtInterval(t *testing.T, conn *grpc.ClientConn, n int, interval time.Duration) map[string]int {
	outcomes, tick := make(chan string, n), time.Tick(interval)
	for range n {
		<-tick
		go func() {
			outcome, err := testbed.Call(t, conn, cartService)
			if err != nil {
				outcome = status.Code(err).String()
			}
			outcomes <- outcome
		}()
	}
	counts := map[string]int{}
	for range n {
		counts[<-outcomes]++
	}
	return counts
}
