//go:build integration

package proxyless_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// cartTargets lists all targets that refer to the Service prod/cart.
var cartTargets = []string{
	"shop.v1.Cart",
	"cart.prod:80",
	"cart.prod",
	"cart",
	"cart.prod.svc:80",
	"cart.prod.svc.cluster.local:80",
}

// forEachProgram runs a test once per client, each on its own node.
func forEachProgram(t *testing.T, test func(t *testing.T, s *testbed.Node, start func() *grpcProgram)) {
	for _, p := range programs {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			s := testbed.NewNode(t)
			command := p.command(t)
			test(t, s, func() *grpcProgram { return StartProgram(s, t, p.name, command, "prod/web") })
		})
	}
}

// unary makes one call of Say.
func (p *grpcProgram) unary(target, service string) (string, error) {
	return p.do("unary xds:///%s /%s/Say", target, service)
}

// waitAnsweredBy waits until exactly these pods serve the calls to each target.
func (p *grpcProgram) waitAnsweredBy(t *testing.T, targets []string, service string, pods ...string) {
	t.Helper()
	for _, target := range targets {
		rig.Eventually(t, 4*testbed.Timeout, func() error { // on a busy machine, Java is slow to load its xDS classes
			by := map[string]bool{}
			for range 10 * len(pods) {
				who, err := p.unary(target, service)
				if err != nil {
					return err
				}
				by[who] = true
			}
			if got := slices.Sorted(maps.Keys(by)); !slices.Equal(got, pods) {
				return fmt.Errorf("calls to %s are answered by %v, want %v", target, got, pods)
			}
			return nil
		})
	}
}

// errNewCluster is the error with which grpc-go fails a call that matches a new route just before its cluster is
// applied (ClientConn.updateResolverStateAndUnlock). The agent announces a cluster ahead of its route, but a client on a
// busy machine can be too slow to load it.
const errNewCluster = "unknown cluster selected for RPC"

// callConstantly calls the targets in turn until stop is called. Any error other than errNewCluster fails the test.
func (p *grpcProgram) callConstantly(t *testing.T, targets []string, service string) (answered func() int64, stop func()) {
	t.Helper()
	return testbed.RepeatCall(t, func(n int64) error {
		if _, err := p.unary(targets[int(n)%len(targets)], service); err != nil && !strings.Contains(err.Error(), errNewCluster) {
			return fmt.Errorf("call %d failed: %w", n, err)
		}
		return nil
	})
}

// CheckNothingRejected checks that no client has rejected a resource.
func CheckNothingRejected(a *testbed.Agent) {
	a.T.Helper()
	for _, t := range []string{"cds", "eds", "lds", "rds"} {
		if n := a.Metric(`fingerpost_ads_nacks_total{type="` + t + `"}`); n != "0" {
			a.T.Errorf("%s rejections of %s", n, t)
		}
	}
	for _, c := range a.Proxies() {
		for name, state := range c.Types {
			if state.Nack != nil || len(state.Withheld) > 0 || state.Sent != state.Acked {
				a.T.Errorf("%s of %s: %+v", name, c.ID, state)
			}
		}
	}
}

// SetCartPods makes the given pods the manifest's only pods and the endpoints of Service cart.
func SetCartPods(w *testbed.Manifest, pods ...*corev1.Pod) {
	w.Pods, w.Objects = pods, testbed.NewService("cart", 1, "grpc", pods...)
	w.Write()
}

// Each client makes unary and streaming calls to every target, while pods and the agent are
// replaced. No call fails and no resource is rejected.
func TestProxylessClientsFollowPodsByEveryTarget(t *testing.T) {
	forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
		w := testbed.NewManifest(t)
		both := []string{"shop.v1.Cart", "shop.v1.Extra"}
		a, first := w.Serve("cart-1-a", both)
		b, second := w.Serve("cart-1-b", both)
		SetCartPods(w, a, b)
		agent := s.StartAgent(t, "--source", w.Source()).WaitReady()
		p := start()
		p.waitAnsweredBy(t, cartTargets, "shop.v1.Cart", "cart-1-a", "cart-1-b")
		p.waitAnsweredBy(t, cartTargets[1:], "shop.v1.Extra", "cart-1-a", "cart-1-b")
		for _, target := range cartTargets {
			if who, err := p.do("watch xds:///%s /shop.v1.Cart/Watch", target); err != nil || !strings.HasPrefix(who, "cart-1-") {
				t.Errorf("a stream from %s: %q, %v", target, who, err)
			}
		}
		if _, err := p.do("open xds:///cart.prod:80 /shop.v1.Cart/Chat"); err != nil {
			t.Fatal(err)
		}
		said, err := p.do("ask hello")
		if err != nil {
			t.Fatal(err)
		}
		onA := strings.HasPrefix(said, "cart-1-a")
		answered, stop := p.callConstantly(t, cartTargets, "shop.v1.Cart")

		// A pod is added. The pod with the stream drains, and is removed later.
		c, _ := w.Serve("cart-1-c", both)
		SetCartPods(w, a, b, c)
		p.waitAnsweredBy(t, cartTargets, "shop.v1.Cart", "cart-1-a", "cart-1-b", "cart-1-c")
		leaves, stays, server := a, b, first
		if !onA {
			leaves, stays, server = b, a, second
		}
		testbed.Terminate(leaves)
		SetCartPods(w, a, b, c)
		testbed.WaitNoCallsTo(t, server, "shop.v1.Cart", answered)
		// Least request sends the pod with the stream only one in nine calls to that target.
		rig.Eventually(t, testbed.Timeout, func() error {
			if counts := p.count(150, "cart.prod:80", ""); counts[stays.Name]+counts[c.Name] < 150 {
				return fmt.Errorf("calls while %s drains: %v", leaves.Name, counts)
			}
			return nil
		})
		if again, err := p.do("ask hello"); err != nil || again != said {
			t.Errorf("the stream to a draining pod: %q, %v", again, err)
		}
		SetCartPods(w, stays, c)
		testbed.WaitNoCallsTo(t, server, "shop.v1.Cart", answered)
		server.Stop()

		// The agent is killed and started again.
		agent.Kill()
		testbed.WaitMoreCalls(t, answered)
		agent = s.StartAgent(t, "--source", w.Source()).WaitReady()
		agent.WaitAccepted("prod/web")
		testbed.WaitMoreCalls(t, answered)
		d, _ := w.Serve("cart-1-d", both)
		SetCartPods(w, c, d)
		p.waitAnsweredBy(t, cartTargets, "shop.v1.Cart", "cart-1-c", "cart-1-d")
		testbed.WaitMoreCalls(t, answered)
		stop()
		CheckNothingRejected(agent)
	})
}

// The clients call servers that use another gRPC implementation, including one in another namespace.
func TestProxylessClientsCallTonic(t *testing.T) {
	at, other := harness.StartServer(t, harness.Tonic, testbed.NextAddr(), true), harness.StartServer(t, harness.Tonic, testbed.NextAddr(), true)
	forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
		w := testbed.NewManifest(t)
		tonic := w.Add(testbed.NewPod("tonic-1-a", at.Addr().String(), int(at.Port())))
		far := w.Add(testbed.NewPod("far-1-a", other.Addr().String(), int(other.Port())))
		far.Namespace = "shop"
		w.Objects = slices.Concat(testbed.NewService("golden", 1, "grpc", tonic), testbed.NewService("far", 1, "grpc", far))
		w.Objects[2].(*corev1.Service).Namespace = "shop"
		w.Objects[3].(*discoveryv1.EndpointSlice).Namespace = "shop"
		w.Write()
		agent := s.StartAgent(t, "--source", w.Source()).WaitReady()
		p := start()
		for _, target := range []string{"golden.v1.Cart", "golden.prod:80", "far.shop:80", "far.shop.svc.cluster.local"} {
			for _, call := range []string{"unary xds:///%s /golden.v1.Cart/Get", "watch xds:///%s /golden.v1.Cart/Watch"} {
				rig.Eventually(t, testbed.Timeout, func() error {
					who, err := p.do(call, target)
					if err == nil && who != "tonic" {
						err = fmt.Errorf("%s is answered by %q", fmt.Sprintf(call, target), who)
					}
					return err
				})
			}
		}
		// A call to a Service reaches its pods even if they are not known to implement the gRPC
		// service.
		if _, err := p.do("unary xds:///golden.prod:80 /nosuch.v1.Service/Get"); err == nil || !strings.HasPrefix(err.Error(), "UNIMPLEMENTED ") {
			t.Errorf("a gRPC service that the pods do not implement: %v", err)
		}
		CheckNothingRejected(agent)
	})
}

// A call to an unserved target fails immediately, and succeeds as soon as a pod serves the target. The same applies to
// a Service that is deleted and recreated.
func TestProxylessClientsFailAtOnceForTargetsThatNothingServes(t *testing.T) {
	forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
		w := testbed.NewManifest(t)
		a, _ := w.Serve("cart-1-a", []string{"shop.v1.Cart"})
		SetCartPods(w, a)
		agent := s.StartAgent(t, "--source", w.Source()).WaitReady()
		p := start()
		p.waitAnsweredBy(t, cartTargets[:1], "shop.v1.Cart", "cart-1-a") // a first call can be slow
		// Without a resource, gRPC would wait 15s, which exceeds the client's deadline.
		waitUnavailable := func(target, service string) {
			t.Helper()
			rig.Eventually(t, testbed.Timeout, func() error {
				who, err := p.unary(target, service)
				if err == nil {
					return fmt.Errorf("%s answers calls to %s", who, target)
				}
				if !strings.HasPrefix(err.Error(), "UNAVAILABLE ") {
					t.Fatal(err)
				}
				return nil
			})
		}
		for target, cluster := range map[string]string{
			"late.prod:80": "backend/prod/late/80", "late": "backend/prod/late/80", "late.v1.Service": "prod/late.v1.Service",
			"late.shop.svc.cluster.local:80": "backend/shop/late/80", "cart.prod:81": "backend/prod/cart/81", "10.96.7.7:80": "nobody:10.96.7.7:80",
		} {
			waitUnavailable(target, "late.v1.Service")
			if p.name == "grpcio" { // its errors name the cluster without endpoints
				if _, err := p.unary(target, "late.v1.Service"); err == nil || !strings.Contains(err.Error(), cluster) {
					t.Errorf("the error for target %s does not name its cluster: %v", target, err)
				}
			}
		}
		// A call with WaitForReady succeeds once a pod serves the target.
		callWhileServing := func(target, service string) {
			t.Helper()
			result := make(chan error, 1)
			go func() {
				_, err := p.do("probe xds:///%s /%s/Say", target, service)
				result <- err
			}()
			w.Write()
			if err := <-result; err != nil {
				t.Errorf("a call that waits: %v", err)
			}
		}
		late, _ := w.Serve("late-1-a", []string{"late.v1.Service"})
		w.Objects = append(w.Objects, testbed.NewService("late", 2, "grpc", late)...)
		callWhileServing("late.prod:80", "late.v1.Service")
		waitUnavailable("later.v1.Service", "later.v1.Service")
		w.Serve("later-1-a", []string{"later.v1.Service"})
		callWhileServing("later.v1.Service", "later.v1.Service")
		p.waitAnsweredBy(t, []string{"late.prod:80", "late", "late.v1.Service"}, "late.v1.Service", "late-1-a")

		// A new pod adds a gRPC service to a Service that the client uses already.
		p.waitAnsweredBy(t, cartTargets, "shop.v1.Cart", "cart-1-a")
		b, _ := w.Serve("cart-2-a", []string{"shop.v1.Cart", "shop.v2.Cart"})
		SetCartPods(w, a, b)
		p.waitAnsweredBy(t, cartTargets[1:], "shop.v2.Cart", "cart-2-a")
		p.waitAnsweredBy(t, cartTargets, "shop.v1.Cart", "cart-1-a", "cart-2-a")
		if p.name == "grpc-java" { // it ignores an empty endpoint list, and keeps calling the last pods
			CheckNothingRejected(agent)
			return
		}
		waitUnavailable("late.prod:80", "late.v1.Service")

		// The Service loses its pods, is deleted, and comes back.
		for _, rest := range [][]any{testbed.NewService("cart", 1, "grpc"), nil} {
			w.Pods, w.Objects = nil, rest
			w.Write()
			waitUnavailable("cart.prod:80", "shop.v1.Cart")
		}
		SetCartPods(w, a, b)
		p.waitAnsweredBy(t, cartTargets, "shop.v1.Cart", "cart-1-a", "cart-2-a")
		CheckNothingRejected(agent)
	})
}
