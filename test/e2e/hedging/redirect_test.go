//go:build integration

package hedging_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestRedirectedCallsAreHedgedByTheirAddress(t *testing.T) {
	n, s := testbed.NewRedirectNode(t), newServers()
	serve := func(id, addr string, annotations map[string]string) *corev1.Pod {
		n.Network.Claim(t, addr)
		var server *demo.Sample
		if err := n.Network.Do(func() (err error) {
			server, err = demo.StartSample(id, addr+":50051", []string{cart}, s.options()...)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(server.Stop)
		p := n.Add(testbed.NewPod(id, addr, 50051))
		p.Annotations = annotations
		return p
	}
	optIn := hedged("10ms", cart+"/*")
	n.AddService("cart", []string{"10.96.0.10"}, serve("cart-1-a", "10.244.1.1", optIn), serve("cart-1-b", "10.244.1.2", optIn))
	n.AddService("plain", []string{"10.96.0.11"}, serve("plain-1-a", "10.244.1.3", nil))
	n.AddService("routed", []string{"10.96.0.12"})
	n.Objects = append(n.Objects, testbed.NewRoute(t, "GRPCRoute", "prod", "routed", "routed", "  - backendRefs: [{name: cart, port: 80}]\n"))
	c := n.NewCaller("web-1-a", "10.244.0.5")
	n.StartRedirectingAgent()
	c.StartSidecar()
	s.waitHedged(t, "redirected", c.Dial("10.96.0.10:80", "plain"))
	s.waitHedged(t, "redirected, with a route", c.Dial("10.96.0.12:80", "plain"))
	s.waitHedged(t, "by ClusterIP", n.DialSidecar(t, c.Network, "10.96.0.10:80"))
	s.checkSentOnce(t, "stream", c.Dial("10.96.0.10:80", "cart"), "/"+cart+"/Watch")
	s.checkSentOnce(t, "workload without annotations", c.Dial("10.96.0.11:80", "cart"), say)
}

func TestCallsOverMTLSAreHedged(t *testing.T) {
	n, s := testbed.NewTLSNode(t, nil), newServers()
	serve := func(id string) *testbed.TLSPod {
		optIn := func(p *corev1.Pod) { p.Annotations = hedged("10ms", cart+"/Say") }
		return n.NewPod(id, mtls.Strict, optIn).StartSidecar().Serve(cart, s.options()...)
	}
	addr := n.AddService("cart", serve("cart-1-a"), serve("cart-1-b"))
	conn := n.NewPod("web-1-a", mtls.Strict).StartSidecar().Dial(addr)
	s.waitHedged(t, "mTLS", conn)
	s.checkSentOnce(t, "unlisted method", conn, "/"+cart+"/Watch")
}
