//go:build integration

package headless_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// addHeadless adds a Service that opts in, and whose port differs from that of its pods.
func addHeadless(n *testbed.RedirectNode, name string, pods ...*corev1.Pod) {
	objects := testbed.NewService(name, 0, "grpc", pods...)
	s := objects[0].(*corev1.Service)
	s.Spec.ClusterIP, s.Spec.Selector = corev1.ClusterIPNone, map[string]string{"app": name}
	s.Annotations = map[string]string{annotations.BalanceHeadless: "true"}
	n.Objects = append(n.Objects, objects...)
}

func TestRoutesApplyFromTheFirstCall(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	const unrouted = "shop.v1.Other"
	addHeadless(n, "cart", n.ServeAt("cart-1-a", "10.99.0.1", grpcService, unrouted), n.ServeAt("cart-1-b", "10.99.0.2", grpcService, unrouted))
	n.AddService("canary", []string{"10.96.0.9"}, n.ServeAt("canary-1-a", "10.99.0.3", grpcService))
	n.Objects = append(n.Objects, testbed.NewRoute(t, "GRPCRoute", "prod", "cart", "cart",
		"  - matches: [{method: {service: "+grpcService+"}}]\n    backendRefs: [{name: canary, port: 80}]"))
	web := n.NewCaller("web-1-a", "10.1.0.2")
	a := n.StartRedirectingAgent()
	startSidecar(web)

	named := web.Dial("10.99.0.1:50051", "cart.prod:50051")
	checkReaches(t, "by name", named, "canary-1-a")
	if pod, err := testbed.Call(t, named, unrouted); status.Code(err) != codes.Unimplemented {
		t.Errorf("a call that matches no rule: got %q, %v", pod, err)
	}
	checkReaches(t, "by address", web.Dial("10.99.0.1:50051", "10.99.0.1:50051"), "cart-1-a")
	waitOutput(t, a, "explain call --from prod/web-1-a --authority cart:50051 "+method, "canary")
}

func TestCallsAreFilteredAndHedged(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	const added = "shop.v2.Cart"
	hang := grpc.UnaryInterceptor(func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	n.Network.Claim(t, "10.99.0.1")
	must(t, n.Network.Do(func() error {
		server, err := demo.StartSample("cart-1-a", "10.99.0.1:50051", []string{grpcService}, hang)
		if err == nil {
			t.Cleanup(server.Stop)
		}
		return err
	}))
	pods := []*corev1.Pod{n.Add(testbed.NewPod("cart-1-a", "10.99.0.1", port)), n.ServeAt("cart-2-a", "10.99.0.2", grpcService, added)}
	for _, p := range pods {
		p.Annotations = map[string]string{annotations.HedgeDelay: "20ms", annotations.IdempotentMethods: grpcService + "/Say"}
	}
	addHeadless(n, "cart", pods...)
	web := n.NewCaller("web-1-a", "10.1.0.2")
	n.StartRedirectingAgent()
	web.StartSidecar()

	conn := web.Dial("10.99.0.1:50051", "cart")
	testbed.WaitAnsweredBy(t, conn, added, "cart-2-a")
	checkReaches(t, "hedged calls", conn, "cart-2-a")
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if pod, err := demo.Say(ctx, web.Dial("10.99.0.1:50051", "10.99.0.1"), grpcService); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("a call to the hung pod: got %q, %v", pod, err)
	}
}

// TestPodChangesReachOnlyCallers also logs the CPU time that each sidecar spends on a change.
func TestPodChangesReachOnlyCallers(t *testing.T) {
	const pods, changes = 1000, 10
	n := testbed.NewRedirectNode(t)
	caller, bystander := n.NewCaller("web-1-a", "10.1.0.2"), n.NewCaller("batch-1-a", "10.1.0.3")
	n.AddService("stock", []string{"10.96.0.9"}, n.ServeAt("stock-1-a", "10.99.0.3", grpcService))
	dialed := n.ServeAt("cart-1-a", "10.99.0.1", grpcService)
	fixedPods, fixedObjects := n.Pods, n.Objects
	publish := func(first int) {
		n.Pods, n.Objects = fixedPods[:len(fixedPods):len(fixedPods)], fixedObjects[:len(fixedObjects):len(fixedObjects)]
		members := []*corev1.Pod{dialed}
		for i := first; i < first+pods-1; i++ {
			p := n.Add(testbed.NewPod(fmt.Sprint("cart-2-", i), fmt.Sprintf("10.99.%d.%d", 1+i/250, 1+i%250), port))
			p.Annotations = map[string]string{annotations.Services: fmt.Sprint(port, "=", grpcService)}
			members = append(members, p)
		}
		addHeadless(n, "cart", members...)
		n.Write()
	}
	publish(0)
	a := n.StartRedirectingAgent()
	caller.StartSidecar()
	bystander.StartSidecar()
	checkReaches(t, "the bystander", bystander.Dial("10.96.0.9:80", "stock"), "stock-1-a")
	conn := caller.Dial("10.99.0.1:50051", "cart")
	stats := func(c *testbed.Caller) map[string]string {
		sidecar := testbed.Sidecar{Envoy: c.Envoy, T: t}
		updates := sidecar.Stats(`\.(cds|lds)\.update_success$`)
		tables, err := c.Envoy.Get("/config_dump?resource=dynamic_route_configs&mask=version_info,last_updated")
		must(t, err)
		updates["route tables"] = tables
		return updates
	}
	waitForEndpoints(t, caller, conn)
	time.Sleep(3 * time.Second)

	callerBefore, before := stats(caller), stats(bystander)
	measure := func(step func(i int)) (used [2]time.Duration) {
		for i, c := range []*testbed.Caller{caller, bystander} {
			used[i] = -rig.CPUTime(t, c.Envoy.Pid())
		}
		for i := range changes {
			step(i)
			_, _, err := a.Get("/status") // it reads the file first
			must(t, err)
			time.Sleep(time.Second)
		}
		for i, c := range []*testbed.Caller{caller, bystander} {
			used[i] = (used[i] + rig.CPUTime(t, c.Envoy.Pid())) / changes
		}
		return used
	}
	idle, changing := measure(func(int) { publish(0) }), measure(func(i int) { publish(1 + i) })
	t.Logf("CPU time per step: the caller %v, and %v without a change; the bystander %v and %v", changing[0], idle[0], changing[1], idle[1])
	testbed.CheckSame(t, "the bystander's updates", before, stats(bystander))
	if len(before) == 0 || maps.Equal(callerBefore, stats(caller)) {
		t.Errorf("the caller has had no update either: %v", callerBefore)
	}
}

// waitForEndpoints calls until a sidecar has the cluster of the Service cart. Most of its pods have no server.
func waitForEndpoints(t *testing.T, c *testbed.Caller, conn *grpc.ClientConn) {
	rig.Eventually(t, testbed.Timeout, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		_, _ = demo.Say(ctx, conn, grpcService)
		clusters, err := c.Envoy.Get("/clusters")
		if err == nil && !strings.Contains(clusters, "at/cart.prod:50051/"+grpcService+"::10.99.1.") {
			err = errors.New("the sidecar lacks the cluster")
		}
		return err
	})
}
