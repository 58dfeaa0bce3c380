//go:build integration

package algorithms_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// onlyPod returns the pod that serves all calls to the gRPC services on the connections.
func onlyPod(t *testing.T, services []string, conns ...*grpc.ClientConn) (string, error) {
	t.Helper()
	served := map[string]int{}
	for _, conn := range conns {
		for _, service := range services {
			maps.Copy(served, fixture.CountCalls(t, conn, service, 8))
		}
	}
	pods := slices.Sorted(maps.Keys(served))
	if len(pods) != 1 {
		return "", fmt.Errorf("one caller reaches %q", pods)
	}
	return pods[0], nil
}

func TestEachCallerSticksToOnePodAndCallersSpread(t *testing.T) {
	all := []string{"cart-1-a", "cart-1-b", "cart-1-c"}
	s := newShop(t, nil, all...)
	s.affinity = corev1.ServiceAffinityClientIP
	s.AddService("front")
	s.SetRoute("GRPCRoute", "prod", "front", "front", `  - backendRefs: [{name: cart, port: 80}]`)
	s.apply()
	s.Agent.WaitProvider(stock, "cart-1-a cart-1-b cart-1-c, 0 conflicting")
	podOf := func(caller int, api string) (pod string) {
		s.withSidecar(api, fmt.Sprint("prod/web-", caller), func(t *testing.T, e *testbed.Sidecar) {
			conns := []*grpc.ClientConn{e.Conn, s.dial(t, "cart"), s.dial(t, "cart.prod.svc:80"), s.dial(t, "front:80")}
			var err error
			if pod, err = onlyPod(t, []string{cart, stock}, conns...); err != nil {
				t.Fatal(err)
			}
		})
		return pod
	}
	var pods []string
	callers := map[string]int{}
	for i := range 20 {
		pods = append(pods, podOf(i, "delta"))
		callers[pods[i]]++
	}
	if len(callers) != len(all) {
		t.Errorf("callers per pod: %v", callers)
	}
	if pod := podOf(0, "sotw"); pod != pods[0] {
		t.Errorf("a caller moved from %s to %s when its sidecar restarted", pods[0], pod)
	}
}

func TestAffinityFollowsTheServiceAndOverridesTheAnnotation(t *testing.T) {
	all := []string{"cart-1-a", "cart-1-b", "cart-1-c"}
	s := newShop(t, hashByUser, all...)
	s.apply()
	e := s.StartSidecar(t, "delta", "prod/web")
	conns := []*grpc.ClientConn{e.Conn, s.dial(t, "cart")}
	for _, conn := range conns {
		testbed.WaitAnsweredBy(t, conn, cart, all...)
	}

	s.affinity = corev1.ServiceAffinityClientIP
	s.apply()
	var pod string
	rig.Eventually(t, testbed.Timeout, func() (err error) {
		pod, err = onlyPod(t, []string{cart}, conns...)
		return err
	})
	if got := slices.Compact(podsOfUsers(t, conns[1])); !slices.Equal(got, []string{pod}) {
		t.Errorf("calls with a hash key reach %q, want only %s", got, pod)
	}

	other := s.Pods[slices.IndexFunc(s.Pods, func(p *corev1.Pod) bool { return p.Name != pod })]
	s.Remove(other)
	s.apply()
	healthy := map[string]string{}
	for _, p := range s.Pods {
		healthy[testbed.AddressOf(p)] = "HEALTHY"
	}
	e.WaitEndpoints("prod/"+cart, healthy)
	if got, err := onlyPod(t, []string{cart}, conns...); got != pod {
		t.Errorf("after %s was removed, the caller moved from %s to %q: %v", other.Name, pod, got, err)
	}

	s.affinity = corev1.ServiceAffinityNone
	s.apply()
	for _, conn := range conns {
		testbed.WaitAnsweredBy(t, conn, cart, s.Pods[0].Name, s.Pods[1].Name)
	}
}

// An mTLS sidecar connects to another port than a plaintext sidecar, and in strict mode it has no ClusterIP fallback.
func TestHashingAndAffinityWithMTLS(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	all := []string{"cart-1-a", "cart-1-b", "cart-1-c"}
	var servers []*testbed.TLSPod
	for _, id := range all {
		pod := n.NewPod(id, mtls.Permissive, func(p *corev1.Pod) { p.Annotations = hashByUser })
		servers = append(servers, pod.StartSidecar().Serve(cart))
	}
	addr := n.AddService("cart", servers...)
	strict, plain := n.NewPod("web-1-a", mtls.Strict).StartSidecar(), n.NewPod("job-1-a", mtls.Disabled).StartSidecar()
	conns := map[string]*grpc.ClientConn{
		"strict":    n.DialSidecar(t, strict.Network, "cart"),
		"plaintext": n.DialSidecar(t, plain.Network, "cart"),
	}
	for _, conn := range conns {
		testbed.WaitAnsweredBy(t, conn, cart, all...)
	}
	checkSamePods(t, len(all), conns)

	patch := []byte(`{"spec":{"sessionAffinity":"ClientIP"}}`)
	services := n.API.Client.CoreV1().Services(n.API.NS)
	if _, err := services.Patch(t.Context(), "cart", types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	// The namespace's name is random, so the number of callers that it takes to reach two pods varies.
	reached := map[string]bool{}
	for i := 0; i < 20 && len(reached) < 2; i++ {
		caller := n.NewPod(fmt.Sprint("web-1-", i), mtls.Strict).StartSidecar()
		conns := []*grpc.ClientConn{caller.Dial(addr), caller.Sidecar.Conn, n.DialSidecar(t, caller.Network, "cart")}
		pod, err := onlyPod(t, []string{cart}, conns...)
		if err != nil {
			t.Fatal(err)
		}
		reached[pod] = true
	}
	if len(reached) < 2 {
		t.Errorf("all strict callers reach %v", reached)
	}
}
