//go:build integration

package tunnels_test

import (
	"fmt"
	"math"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestSlowStrictClientIsBalancedOrReported(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	expose := func(name string, edits ...func(*corev1.Pod)) string {
		a := n.NewPod(name+"-1-a", mtls.Strict, edits...).StartSidecar().Serve(cartService)
		b := n.NewPod(name+"-1-b", mtls.Strict, edits...).StartSidecar().Serve(cartService)
		spec := servicePort("grpc", 50051)
		spec.Ports[0].AppProtocol = new("kubernetes.io/h2c")
		address := n.Expose(name, spec, a, b) + ":50051"
		testbed.WaitAnsweredBy(t, web.Dial(address), cartService, name+"-1-a", name+"-1-b")
		return address
	}

	address := expose("cart")
	n.Agent.WaitProviderIn(n.API.NS, cartService, "cart-1-a cart-1-b, 0 conflicting")
	known := testbed.DialSlowly(t, web.Network, address, math.MaxInt32)
	testbed.WaitAnsweredBy(t, known.ClientConn, cartService, "cart-1-a", "cart-1-b")
	if known.Dials() != 1 {
		t.Errorf("the client connected %d times", known.Dials())
	}

	t.Log("without discovery, the connection is tunneled to one pod")
	marked := testbed.DialSlowly(t, web.Network, expose("quiet", podtest.Annotation(annotations.Collect, "false")), 1)
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, err := testbed.Call(t, marked.ClientConn, cartService); err != nil {
			t.Fatal(err)
		}
		if got := n.Agent.Metric(`fingerpost_bypassing_connections{reason="slow-client"}`); got != "1" {
			return fmt.Errorf("%s connections are reported", got)
		}
		return nil
	})
}
