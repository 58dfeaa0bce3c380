//go:build integration

package proxyless_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// kindsOfTarget reach the pods of [startCart] by gRPC service name, by Service name and through a route.
var kindsOfTarget = []string{"shop.v1.Cart", "cart.prod:80", "routed.prod:80"}

// cartPods are the pods of [startCart].
var cartPods = []string{"cart-1-a", "cart-1-b", "cart-1-c"}

// startCart starts an agent, and pods with the annotations behind the Service cart. fail, if not nil, returns the error
// of a pod's unary call.
func startCart(t *testing.T, s *testbed.Node, annotations map[string]string, fail func(pod string) error) *testbed.RouteNode {
	t.Helper()
	m := &testbed.RouteNode{
		Manifest: testbed.NewManifest(t), Node: s, ServiceObjects: map[string][]any{}, RouteObjects: map[string]any{},
	}
	for _, name := range cartPods {
		intercept := func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if fail != nil {
				if err := fail(name); err != nil {
					return nil, err
				}
			}
			return next(ctx, in)
		}
		pod, _ := m.Serve(name, []string{"shop.v1.Cart"}, grpc.UnaryInterceptor(intercept))
		pod.Annotations = annotations
	}
	m.AddService("cart", m.Pods...)
	m.AddService("routed")
	m.SetRoute("GRPCRoute", "prod", "r", "routed", "\n  - backendRefs: [{name: cart, port: 80}]\n")
	m.Apply()
	return m
}

// count makes n calls with the headers, and counts them by the pod that responded or by status code.
func (p *grpcProgram) count(n int, target, headers string) map[string]int {
	counts := map[string]int{}
	for range n {
		who, err := p.do("%s", strings.TrimSpace("unary xds:///"+target+" /shop.v1.Cart/Say "+headers))
		if err != nil {
			who, _, _ = strings.Cut(err.Error(), " ")
		}
		counts[who]++
	}
	return counts
}

// waitOnePod waits until one pod serves all calls with the headers, and returns it.
func (p *grpcProgram) waitOnePod(t *testing.T, target, headers string) (pod string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		counts := p.count(20, target, headers)
		if pod = slices.Collect(maps.Keys(counts))[0]; len(counts) > 1 || !slices.Contains(cartPods, pod) {
			return fmt.Errorf("calls to %s with %q: %v, want one pod", target, headers, counts)
		}
		return nil
	})
	return pod
}

// Least request avoids a pod with an open stream unless both of its choices are that pod, which is 1 call in 9. Round
// robin sends the pod 1 call in 3.
func TestProxylessClientsUseLeastRequestIfTheyHaveIt(t *testing.T) {
	hasLeastRequest := map[string]bool{"grpc-go": true, "grpc-java": true}
	for _, balancer := range []string{"adaptive", "round-robin"} {
		t.Run(balancer, func(t *testing.T) {
			forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
				m := startCart(t, s, map[string]string{"fingerpost.dev/load-balancer": balancer}, nil)
				p := start()
				p.waitAnsweredBy(t, kindsOfTarget, "shop.v1.Cart", cartPods...)
				if _, err := p.do("open xds:///shop.v1.Cart /shop.v1.Cart/Chat"); err != nil {
					t.Fatal(err)
				}
				said, err := p.do("ask hello")
				if err != nil {
					t.Fatal(err)
				}
				busy, _, _ := strings.Cut(said, ":")
				counts := p.count(450, "shop.v1.Cart", "")
				// The limit is 7 standard deviations above the mean of least request.
				if want := balancer == "adaptive" && hasLeastRequest[p.name]; counts[busy] < 100 != want {
					t.Errorf("calls with a stream to %s: %v; want least request: %v", busy, counts, want)
				}
				CheckNothingRejected(m.Agent)
			})
		})
	}
}

func TestProxylessClientsHashByMetadata(t *testing.T) {
	forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
		m := startCart(t, s, map[string]string{"fingerpost.dev/load-balancer": "hash:x-user"}, nil)
		p := start()
		p.waitAnsweredBy(t, kindsOfTarget, "shop.v1.Cart", cartPods...) // calls without the key go to any pod
		for _, target := range kindsOfTarget {
			first := p.waitOnePod(t, target, "x-user=0")
			user := 0
			rig.Eventually(t, testbed.Timeout, func() error {
				if user++; p.waitOnePod(t, target, fmt.Sprint("x-user=", user)) == first {
					return fmt.Errorf("%s serves all %d users of %s", first, user+1, target)
				}
				return nil
			})
		}
		CheckNothingRejected(m.Agent)
	})
}

func TestProxylessClientsHonorSessionAffinity(t *testing.T) {
	forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
		m := startCart(t, s, nil, nil)
		p := start()
		p.waitAnsweredBy(t, kindsOfTarget, "shop.v1.Cart", cartPods...)
		m.ServiceObjects["cart"][0].(*corev1.Service).Spec.SessionAffinity = corev1.ServiceAffinityClientIP
		m.Apply()
		for _, target := range kindsOfTarget {
			p.waitOnePod(t, target, "")
		}
		CheckNothingRejected(m.Agent)
	})
}

func TestProxylessClientsRetryByStatus(t *testing.T) {
	forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
		var failures atomic.Int32 // the number of attempts that have yet to fail
		var code atomic.Uint32
		annotations := map[string]string{"fingerpost.dev/retry-on": "reset,unavailable", "fingerpost.dev/num-retries": "3"}
		m := startCart(t, s, annotations, func(string) error {
			if failures.Add(-1) >= 0 {
				return status.Error(codes.Code(code.Load()), "try again")
			}
			return nil
		})
		p := start()
		p.waitAnsweredBy(t, kindsOfTarget, "shop.v1.Cart", cartPods...)
		for _, target := range kindsOfTarget {
			for _, c := range []struct {
				code     codes.Code
				failures int32
				succeeds bool
			}{{codes.Unavailable, 3, true}, {codes.Unavailable, 4, false}, {codes.Internal, 1, false}} {
				code.Store(uint32(c.code))
				failures.Store(c.failures)
				if _, err := p.unary(target, "shop.v1.Cart"); (err == nil) != c.succeeds || failures.Load() > 0 {
					t.Errorf("%s with %+v: %v, with %d failures left", target, c, err, failures.Load())
				}
			}
		}
		CheckNothingRejected(m.Agent)
	})
}

func TestProxylessClientsEjectAFailingPodIfAskedTo(t *testing.T) {
	forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
		var failing atomic.Bool
		m := startCart(t, s, map[string]string{"fingerpost.dev/outlier-detection": "5"}, func(pod string) error {
			if pod == "cart-1-a" && failing.Load() {
				return status.Error(codes.Internal, "broken")
			}
			return nil
		})
		p := start()
		p.waitAnsweredBy(t, kindsOfTarget, "shop.v1.Cart", cartPods...)
		failing.Store(true)
		for _, target := range kindsOfTarget[:2] {
			rig.Eventually(t, testbed.Timeout, func() error {
				if counts := p.count(60, target, ""); counts["cart-1-b"]+counts["cart-1-c"] < 60 {
					return fmt.Errorf("calls to %s: %v", target, counts)
				}
				return nil
			})
		}
		CheckNothingRejected(m.Agent)
	})
}

// A sidecar's calls get a failing pod demoted, and the namespace's proxyless clients avoid it too.
func TestProxylessClientsFollowTheDemotionsOfTheirNamespace(t *testing.T) {
	s := testbed.NewNode(t)
	m := startCart(t, s, nil, func(pod string) error {
		if pod == "cart-1-a" {
			return status.Error(codes.Internal, "broken")
		}
		return nil
	})
	m.Serve("caller-1-a", []string{"shop.v1.Caller"}) // the agent uses only the reports of its node's pods
	m.Apply()
	s.StartSidecar(t, "delta", "prod/caller-1-a")
	conn := m.DialAuthority("cart.prod:80")
	testbed.RepeatCall(t, func(int64) error {
		_, _ = testbed.Call(t, conn, "shop.v1.Cart") // the failures are the evidence
		return nil
	})
	for _, program := range programs {
		t.Run(program.name, func(t *testing.T) {
			p := StartProgram(s, t, program.name, program.command(t), "prod/web")
			for _, target := range kindsOfTarget {
				rig.Eventually(t, 4*testbed.Timeout, func() error {
					// Without the demotion, about 50 calls would fail.
					if counts := p.count(150, target, ""); counts["cart-1-b"]+counts["cart-1-c"] < 135 {
						return fmt.Errorf("calls to %s: %v", target, counts)
					}
					return nil
				})
			}
		})
	}
}

// A client has the cluster of a backend with weight 0, so no call fails when a canary starts.
func TestProxylessClientsLoseNoCallWhenACanaryStarts(t *testing.T) {
	forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
		m := startCart(t, s, nil, nil)
		m.AddService("stable", m.Pods[0])
		m.AddService("canary", m.Pods[1])
		setWeight := func(canary int) {
			m.SetRoute("GRPCRoute", "prod", "r", "routed", fmt.Sprintf(`
  - backendRefs: [{name: stable, port: 80, weight: 1}, {name: canary, port: 80, weight: %d}]
`, canary))
			m.Apply()
		}
		setWeight(0)
		p, target := start(), kindsOfTarget[2:]
		p.waitAnsweredBy(t, target, "shop.v1.Cart", "cart-1-a")
		_, stop := testbed.RepeatCall(t, func(int64) error {
			_, err := p.unary(target[0], "shop.v1.Cart")
			return err
		})
		for range 5 {
			setWeight(1)
			p.waitAnsweredBy(t, target, "shop.v1.Cart", "cart-1-a", "cart-1-b")
			setWeight(0)
			p.waitAnsweredBy(t, target, "shop.v1.Cart", "cart-1-a")
		}
		stop()
		CheckNothingRejected(m.Agent)
	})
}
