//go:build integration

package algorithms_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var hashByUser = map[string]string{annotations.LoadBalancer: "hash:" + userKey}

// checkSamePods checks that each user reaches the same pod on every connection, and that users spread over n pods.
func checkSamePods(t *testing.T, n int, conns map[string]*grpc.ClientConn) (pods []string) {
	t.Helper()
	for path, conn := range conns {
		if got := podsOfUsers(t, conn); pods == nil {
			pods = got
		} else if !slices.Equal(got, pods) {
			t.Errorf("%s: users reach\n%q\nand on another path\n%q", path, got, pods)
		}
	}
	if used := slices.Compact(slices.Sorted(slices.Values(pods))); len(used) != n {
		t.Errorf("users reach only %q", used)
	}
	return pods
}

func TestAKeyReachesTheSamePodFromEverySidecar(t *testing.T) {
	all := []string{"cart-1-a", "cart-1-b", "cart-1-c"}
	s := newShop(t, hashByUser, all...)
	s.AddService("front")
	s.SetRoute("GRPCRoute", "prod", "front", "front", `  - backendRefs: [{name: cart, port: 80}]`)
	s.apply()
	var before, after []string
	s.withSidecar("sotw", "prod/job", func(t *testing.T, _ *testbed.Sidecar) {
		conn := s.dial(t, "cart.prod:80")
		testbed.WaitAnsweredBy(t, conn, cart, all...) // calls without the key
		before = podsOfUsers(t, conn)
	})
	s.withSidecar("delta", "prod/web", func(t *testing.T, e *testbed.Sidecar) {
		conns := map[string]*grpc.ClientConn{
			"gRPC service name": e.Conn,
			"Service":           s.dial(t, "cart"),
			"route backend":     s.dial(t, "front:80"),
		}
		if got := checkSamePods(t, 3, conns); !slices.Equal(got, before) {
			t.Errorf("users reach\n%q\nand from another sidecar\n%q", got, before)
		}
		s.serve("cart-1-d")
		s.apply()
		for _, conn := range conns {
			testbed.WaitAnsweredBy(t, conn, cart, append(all, "cart-1-d")...)
		}
		after = checkSamePods(t, 4, conns)
	})
	checkFewMoved(t, before, after, "cart-1-d")
}

// checkFewMoved checks that hardly any users moved, except to or from the given pod.
func checkFewMoved(t *testing.T, before, after []string, pod string) {
	t.Helper()
	moved := 0
	for i := range min(len(before), len(after)) {
		if before[i] != after[i] && before[i] != pod && after[i] != pod {
			moved++
		}
	}
	if moved > numUsers/25 {
		t.Errorf("%d of %d users moved between other pods than %s", moved, numUsers, pod)
	}
}

// Sidecars on different nodes would otherwise disagree.
func TestHashingByKeyIgnoresLocality(t *testing.T) {
	s := newShop(t, map[string]string{annotations.LoadBalancer: "hash:" + userKey, annotations.Locality: "node"}, "cart-1-a")
	s.serve("cart-1-b").Spec.NodeName = "n2"
	s.apply()
	e := s.StartSidecar(t, "delta", "prod/web")
	testbed.WaitAnsweredBy(t, e.Conn, cart, "cart-1-a", "cart-1-b")
	checkSamePods(t, 2, map[string]*grpc.ClientConn{"gRPC service name": e.Conn, "Service": s.dial(t, "cart")})
}

// A server at the ClusterIP stands in for kube-proxy.
func TestHashedCallsAreRetriedAndFallBackToTheClusterIP(t *testing.T) {
	n := testbed.NewRedirectNode(t)
	var pods []*corev1.Pod
	stop := map[string]func(){}
	for i, id := range []string{"cart-1-a", "cart-1-b", "cart-1-c"} {
		addr := fmt.Sprint("10.77.5.", i+1)
		stop[id] = n.StartHostServer(id, addr+":50051", cart).Stop
		pods = append(pods, n.Add(testbed.NewPod(id, addr, 50051)))
		pods[i].Annotations = hashByUser
	}
	n.AddService("cart", []string{"10.96.0.10"}, pods...)
	c := n.NewCaller("web-1-a", "10.77.6.1")
	agent := n.StartRedirectingAgent()
	c.StartSidecar()
	redirected, explicit := c.Dial("10.96.0.10:80", "cart:80"), c.Dial(fmt.Sprint("127.0.0.1:", n.EgressPort), "cart:80")
	testbed.WaitAnsweredBy(t, redirected, cart, "cart-1-a", "cart-1-b", "cart-1-c")
	before := checkSamePods(t, 3, map[string]*grpc.ClientConn{"redirected": redirected, "explicit": explicit})

	agent.Stop()
	stop["cart-1-a"]()
	checkFewMoved(t, before, podsOfUsers(t, redirected), "cart-1-a")

	n.StartHostServer("kube-proxy", "10.96.0.10:80", cart)
	stop["cart-1-b"]()
	stop["cart-1-c"]()
	for _, conn := range []*grpc.ClientConn{redirected, explicit} {
		// Hashing ignores the retry policy's choice of priority, so the pods must be ejected first. That takes five
		// attempts per pod, and a call has eight.
		for range 3 {
			_, _ = testbed.Call(t, conn, cart)
		}
		if got := slices.Compact(podsOfUsers(t, conn)); !slices.Equal(got, []string{"kube-proxy"}) {
			t.Errorf("without pods, users reach %q", got)
		}
	}
}
