//go:build integration

package redirect_test

import (
	"testing"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// kube-proxy leaves an open connection with its pod, whatever happens to the Service.
func TestOpenConnectionsSurviveChangesOfTheirService(t *testing.T) {
	testOpenConnection(t, nil)
}

// Hedged calls use a cluster per gRPC service, but only while their Service exists.
func TestOpenConnectionsSurviveChangesOfAHedgedService(t *testing.T) {
	testOpenConnection(t, map[string]string{annotations.HedgeDelay: "1s", annotations.IdempotentMethods: "shop.Cart/Say"})
}

func testOpenConnection(t *testing.T, podAnnotations map[string]string) {
	const service = "shop.Cart"
	n := testbed.NewRedirectNode(t)
	a, b := n.ServeAt("cart-1-a", "10.99.0.1", service), n.ServeAt("cart-1-b", "10.99.0.2", service)
	a.Annotations, b.Annotations = podAnnotations, podAnnotations
	n.StartHostServer("directly", "10.96.0.10:80", service)
	n.AddService("cart", []string{"10.96.0.10"}, a, b)
	web := n.NewCaller("web-1-a", "10.1.0.2")
	n.StartRedirectingAgent()
	web.StartSidecar()
	WaitAnsweredBy(web, "10.96.0.10:80", service, "cart-1-a cart-1-b")
	conn := web.Dial("10.96.0.10:80", "cart")
	testbed.WaitAnsweredBy(t, conn, service, a.Name, b.Name)
	_, stop := testbed.RepeatCall(t, func(int64) error {
		pod, err := testbed.Call(t, conn, service)
		if pod == "directly" {
			t.Error("the connection has ended")
		}
		return err
	})

	n.Objects[1].(*discoveryv1.EndpointSlice).Endpoints = nil // the selector matches no pod
	n.Write()
	time.Sleep(4 * time.Second) // longer than retries bridge
	if pod, err := testbed.Call(t, web.Dial("10.96.0.10:80", "cart"), service); err == nil {
		t.Errorf("without endpoints, a new connection has reached %s", pod)
	}

	n.Objects = nil
	n.AddService("cart", []string{"10.96.0.11"}, a, b)
	n.Write()
	time.Sleep(12 * time.Second) // the agent resets other connections to deleted addresses
	stop()

	testbed.Terminate(a)
	testbed.Terminate(b)
	n.Write()
	testbed.WaitAnsweredBy(t, conn, service, "directly")
}
