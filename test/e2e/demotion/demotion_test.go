//go:build integration

package demotion_test

import (
	"testing"

	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestFaultyPodLosesItsCalls(t *testing.T) {
	for name, c := range map[string]struct {
		api, authority, route string
		fault                 fault
		reason                string
		annotations           map[string]string
	}{
		"slow, by Service":             {api: "delta", authority: "cart", fault: slow, reason: "slow"},
		"hanging, by gRPC service":     {api: "delta", fault: hanging, reason: "failing"},
		"failing, preloaded clusters":  {api: "sotw", authority: "cart.prod:80", fault: failing, reason: "failing"},
		"failing, behind a GRPC route": {api: "delta", authority: "cart", route: "GRPCRoute", fault: failing, reason: "failing"},
		"rejecting":                    {api: "delta", authority: "cart", fault: rejecting, reason: "failing"},
		"failing, with slow start": {
			api: "delta", authority: "cart", fault: failing, reason: "failing",
			annotations: map[string]string{annotations.SlowStart: "10m"},
		},
		"failing, hidden by retries": {
			api: "delta", authority: "cart", fault: failing, reason: "failing",
			annotations: map[string]string{annotations.RetryOn: "unavailable"},
		},
		"hanging, hidden by hedges": {
			api: "delta", authority: "cart", fault: hanging, reason: "slow",
			annotations: map[string]string{annotations.HedgeDelay: "100ms", annotations.IdempotentMethods: cart + "/Say"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n, pod := newCart(t)
			annotate(n, c.annotations)
			if c.route != "" {
				n.SetRoute(c.route, "prod", "cart", "cart", "  - backendRefs: [{name: cart, port: 80}]")
			}
			n.Apply()
			n.StartSidecar(t, c.api, "prod/web-1-a")
			pod.fault.Store(&c.fault)
			calls := keepCalling(t, n.DialSidecar(t, nil, c.authority))
			waitDemotions(t, n.Agent, "prod: cart-1-a "+c.reason)
			waitShare(t, pod, calls, 0, 0.02)
			if pod.sawInternalHeader.Load() {
				t.Error("the header that lists attempts reached the pod")
			}
		})
	}
}

func TestDemotedPodKeepsItsStreamsAndRecovers(t *testing.T) {
	n, pod := newCart(t)
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web-1-a")
	conn := n.DialAuthority("cart")
	stream := testbed.OpenStreamTo(t, conn, cart, "cart-1-a")
	pod.fault.Store(new(fault(failing)))
	calls := keepCalling(t, conn)
	waitDemotions(t, n.Agent, "prod: cart-1-a failing")
	waitShare(t, pod, calls, 0, 0.02)
	if _, err := stream.Ask("still there?"); err != nil {
		t.Errorf("the demotion cut a stream: %v", err)
	}

	pod.fault.Store(nil)
	waitDemotions(t, n.Agent)
	waitShare(t, pod, calls, 0.2, 0.5)
}

func TestFailingPodLosesItsCallsInStrictMode(t *testing.T) {
	n, pod := testbed.NewTLSNode(t, nil), &faultyPod{}
	first := n.NewPod("cart-1-a", mtls.Strict).StartSidecar().Serve(cart, pod.option())
	second := n.NewPod("cart-1-b", mtls.Strict).StartSidecar().Serve(cart)
	address := n.AddService("cart", first, second)
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	var conn *grpc.ClientConn
	rig.Eventually(t, testbed.Timeout, func() error {
		conn = web.Dial(address) // until the connection is redirected
		_, err := testbed.Call(t, conn, cart)
		return err
	})
	pod.fault.Store(new(fault(failing)))
	calls := keepCalling(t, conn)
	waitDemotions(t, n.Agent, n.API.NS+": cart-1-a failing")
	waitShare(t, pod, calls, 0, 0.02)
}
