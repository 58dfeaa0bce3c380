//go:build integration

package diagnosis_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func plaintextCallerOfAStrictPod(t *testing.T) *scene {
	n := testbed.NewTLSNode(t, nil)
	cart := n.NewPod("cart-1-a", mtls.Strict).StartSidecar().Serve(cartService)
	web := n.NewPod("web-1-a", mtls.Disabled, func(p *corev1.Pod) { delete(p.Labels, mtls.Label) })
	address := cart.IP + ":50051"
	testbed.WaitAnsweredBy(t, n.NewPod("pay-1-a", mtls.Permissive).StartSidecar().Dial(address), cartService, "cart-1-a")
	return &scene{
		target: podTarget(n, cart),
		cause:  web.Dial(address).Connect,
		says:   []string{"from Deployment/web to port 50051 of Deployment/cart", "the caller has no sidecar"},
		spares: []string{"pay"},
		remedy: func() {
			replacement := n.NewPod("web-2-a", mtls.Permissive).StartSidecar()
			n.API.Remove(t, web.Pod)
			testbed.WaitAnsweredBy(t, replacement.Dial(address), cartService, "cart-1-a")
		},
	}
}
