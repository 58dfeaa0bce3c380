//go:build integration

package mtls_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestStatusCountsThePlaintextOfAStrictPod(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	unmarked := func(p *corev1.Pod) { p.Spec.Containers[0].Ports[0].Name = "flight" }
	a, b := n.NewPod("flight-1-a", mtls.Disabled, unmarked).Serve(cartService), n.NewPod("flight-1-b", mtls.Disabled, unmarked).Serve(cartService)
	flight := n.Expose("flight", corev1.ServiceSpec{Ports: []corev1.ServicePort{{Name: "flight", Port: grpcPort}}}, a, b)
	cart := n.NewPod("cart-1-a", mtls.Strict, func(p *corev1.Pod) {
		p.Annotations = map[string]string{annotations.PlaintextPorts: "9090", annotations.IdentityPorts: "80"}
	}).StartSidecar().Serve(cartService)
	serveHTTP(t, cart, "9090")
	toCart, web := n.AddService("cart", cart), n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	counts := func(out int) string { return fmt.Sprintf(`web-1-a +strict +\S+ +0 +%d\s`, out) }

	testbed.WaitAnsweredBy(t, web.Dial(toCart), cartService, "cart-1-a")
	waitOutput(n, "tls status", counts(0), `NOT guaranteed on port 80: it is a port of the pod's Service`)

	testbed.WaitAnsweredBy(t, web.Dial(flight+":50051"), cartService, "flight-1-a")
	waitOutput(n, "tls status", counts(1), `it reaches \S+/flight on port 50051 without mTLS.*has no sidecar with mTLS`)
	waitOutput(n, "explain call -o wide /"+cartService+"/Say --authority flight:50051 --from "+web.ID,
		`not load-balanced: each connection stays on one of 2 endpoints`)

	t.Log("a connection while the agent is down")
	n.Agent.Kill()
	_, err := get(t, web, cart.IP+":9090")
	must(t, err)
	n.RestartAgent()
	waitOutput(n, "tls status", counts(2), `it reaches \S+/cart on port 9090 without mTLS.*`+annotations.PlaintextPorts)
	if out := n.Agent.Run("tls", "status"); strings.Contains(out, "rejects") {
		t.Errorf("strict mode allows these connections:\n%s", out)
	}

	n.DisableRedirection()
	waitOutput(n, "tls status", `web-1-a .* unknown +unknown`, "INCOMPLETE")
}
