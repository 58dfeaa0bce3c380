//go:build integration

package demotion_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// waitUnavailable waits until a call fails with UNAVAILABLE and a message that contains text.
func waitUnavailable(t *testing.T, conn *grpc.ClientConn, text string) {
	t.Helper()
	rig.Eventually(t, timeout, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := demo.Say(ctx, conn, cart); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), text) {
			return fmt.Errorf("got %w, want UNAVAILABLE with %q", err, text)
		}
		return nil
	})
}

// Pods that hang are overloaded at any call rate, so the test does not depend on the machine's speed.
func TestOverloadedServiceShedsCallsUntilTheAgentDies(t *testing.T) {
	n, pods := testbed.NewRouteNode(t), &faultyPod{}
	n.Serve("cart-1-a", []string{cart}, pods.option())
	n.Serve("cart-1-b", []string{cart}, pods.option())
	n.Serve("stock-1-a", []string{cart})
	carts, stock := slices.Clone(n.Pods[:2]), n.Pods[2]
	stock.Annotations = map[string]string{annotations.MaxRequests: "1"}
	n.AddService("cart", carts...)
	n.AddService("stock", stock)
	n.SetRoute("GRPCRoute", "prod", "cart", "cart", "  - backendRefs: [{name: cart, port: 80}]")
	n.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 80)).Spec.Containers[0].Ports = nil
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web-1-a")
	toCart, toStock := n.DialAuthority("cart"), n.DialAuthority("stock")
	pods.fault.Store(new(fault(hanging)))
	calls := keepCalling(t, toCart)
	const explain = "explain call -o wide /" + cart + "/Say --from prod/web-1-a --authority cart"
	fixture.WaitOutput(t, n.Agent, timeout, explain, `set\s+the\s+annotation\s+`+annotations.LoadShedding)

	for _, pod := range carts {
		pod.Annotations = map[string]string{annotations.LoadShedding: "true"}
	}
	n.Apply()
	waitUnavailable(t, toCart, "load shedding rejected this call; retry with backoff (the following hint does not apply),")
	fixture.WaitOutput(t, n.Agent, timeout, explain, `load shedding limits each sidecar`)
	fixture.WaitOutput(t, n.Agent, timeout, "top -o wide", `Deployment/cart .*UNAVAILABLE \(.*load shedding`)
	rig.Eventually(t, timeout, func() error { // while shedding is suspended, expired calls evict the shed calls
		if _, recent, err := n.Agent.Get(adminapi.RecentCalls.Path); !strings.Contains(recent, `"load shedding"`) {
			time.Sleep(time.Second) // the response is large
			return fmt.Errorf("tap gets no shed calls: %v", err)
		}
		return nil
	})
	if _, metrics, err := n.Agent.Get("/metrics"); !strings.Contains(metrics, `response_flags="SHED"`) {
		t.Errorf("no metric has shed calls: %v", err)
	}
	testbed.OpenStreamTo(t, toStock, cart, "stock-1-a")
	waitUnavailable(t, toStock, annotations.MaxRequests) // not mistaken for shedding

	waitShare(t, pods, calls, 0, 0.5)
	n.Agent.Kill()
	pods.fault.Store(new(fault(slow)))
	waitShare(t, pods, calls, 0.9, 2)
}

func TestRedirectedCallsAreShedInStrictMode(t *testing.T) {
	n, pod := testbed.NewTLSNode(t, nil), &faultyPod{}
	sheds := func(p *corev1.Pod) { metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotations.LoadShedding, "true") }
	address := n.AddService("cart", n.NewPod("cart-1-a", mtls.Strict, sheds).StartSidecar().Serve(cart, pod.option()))
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	var conn *grpc.ClientConn
	rig.Eventually(t, testbed.Timeout, func() error {
		conn = web.Dial(address) // until the connection is redirected
		_, err := testbed.Call(t, conn, cart)
		return err
	})
	pod.fault.Store(new(fault(hanging)))
	calls := keepCalling(t, conn)
	waitUnavailable(t, conn, "load shedding")
	pod.fault.Store(nil)
	waitShare(t, pod, calls, 0.95, 2)
}
