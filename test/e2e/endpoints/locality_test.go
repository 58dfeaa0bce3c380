//go:build integration

package endpoints_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// zonedNodes returns four Nodes. The client runs on n1. n2 is in the same zone, n3 in another
// zone of the same region, and n4 in another region.
func zonedNodes() []any {
	var out []any
	for name, at := range map[string][2]string{"n1": {"z1", "r1"}, "n2": {"z1", "r1"}, "n3": {"z2", "r1"}, "n4": {"z3", "r2"}} {
		out = append(out, &corev1.Node{
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{
				corev1.LabelTopologyZone: at[0], corev1.LabelTopologyRegion: at[1],
			}},
		})
	}
	return out
}

// ServeOnNode starts a server and assigns its pod to a node.
func ServeOnNode(w *testbed.Manifest, node, id, service string) (*corev1.Pod, *demo.Sample) {
	w.T.Helper()
	p, s := w.Serve(id, []string{service})
	p.Spec.NodeName = node
	return p, s
}

// layout is the number of pods of a service on the client's node, elsewhere in its zone,
// elsewhere in its region, and in another region.
type layout [4]int

// podsCalled returns the number of pods that receive calls under a locality policy.
func (l layout) podsCalled(policy string) (n int) {
	for i := range l {
		n += l[i]
		if n > 0 && (policy == "node" || policy == "zone" && i > 0) {
			return n
		}
	}
	return n
}

var layouts = []layout{{1, 2, 3, 0}, {1, 0, 0, 5}, {0, 2, 3, 1}, {0, 0, 3, 3}, {0, 0, 0, 6}, {3, 3, 0, 0}}

func (l layout) service() string { return fmt.Sprintf("shop.v1.Of%d%d%d%d", l[0], l[1], l[2], l[3]) }

// The closest pods share all calls. The pods select round robin, so the shares are exact.
func TestSharesOfCallsByLocality(t *testing.T) {
	for _, policy := range []string{"even", "zone", "node"} {
		// The policy is set by the flag, or by the annotation of the pods.
		for _, by := range []string{"flag", "annotation"} {
			t.Run(policy+" by "+by, func(t *testing.T) {
				w, s := testbed.NewManifest(t), testbed.NewNode(t)
				w.Objects = zonedNodes()
				for i, l := range layouts {
					for where, n := range l {
						for j := range n {
							p, _ := ServeOnNode(w, fmt.Sprint("n", where+1), fmt.Sprintf("of%d-1-%d%d", i, where, j), l.service())
							p.Annotations = map[string]string{annotations.LoadBalancer: "round-robin"}
							if by == "annotation" {
								p.Annotations[kube.LocalityAnnotation] = policy
							}
						}
					}
				}
				args := []string{"--source", w.Write().Source()}
				if by == "flag" {
					args = append(args, "--locality", policy)
				}
				a := s.StartAgent(t, args...).WaitReady()
				e := s.StartSidecar(t, "delta", "prod/web")
				for i, l := range layouts {
					const calls = 60 // divisible by every pod count from 1 to 6
					var got layout
					by := fixture.CountCalls(t, e.Conn, l.service(), calls)
					if len(by) != l.podsCalled(policy) {
						t.Errorf("%s: %d pods answer, want %d", l.service(), len(by), l.podsCalled(policy))
					}
					for who, n := range by {
						where := who[len(fmt.Sprintf("of%d-1-", i))] - '0'
						got[where] += n
						if want := calls / l.podsCalled(policy); n != want {
							t.Errorf("%s: %s answers %d calls, want %d", l.service(), who, n, want)
						}
					}
					var want layout
					pods := l.podsCalled(policy)
					for where, left := 0, pods; left > 0; where++ {
						want[where] = l[where] * calls / pods
						left -= l[where]
					}
					if got != want {
						t.Errorf("%s: calls by locality are %v, want %v", l.service(), got, want)
					}
				}
				a.WaitAccepted("prod/web", "cds", "eds")
				if st := a.Status(); st.Nacks != 0 {
					t.Errorf("%d rejections", st.Nacks)
				}
				e.CheckInSync()
			})
		}
	}
}

// waitOnlyAnsweredBy waits until the pod serves 40 consecutive calls, enough to rule out other idle pods.
func waitOnlyAnsweredBy(t *testing.T, conn *grpc.ClientConn, service, pod string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		if by := fixture.CountCalls(t, conn, service, 40); by[pod] != 40 {
			return fmt.Errorf("calls of %s are answered by %v, want only %s", service, by, pod)
		}
		return nil
	})
}

// As close pods drain, are removed and return, calls follow the closest serving pods and none fails.
func TestCallsGoToTheNearestPods(t *testing.T) {
	testbed.ForEachClientKind(t, "shop.v1.Cart", func(t *testing.T, s *testbed.Node, start func() testbed.ClientKind) {
		w := testbed.NewManifest(t)
		w.Objects = zonedNodes()
		here, first := ServeOnNode(w, "n1", "cart-1-here", "shop.v1.Cart")
		near, _ := ServeOnNode(w, "n2", "cart-1-near", "shop.v1.Cart")
		ServeOnNode(w, "n3", "cart-1-region", "shop.v1.Cart")
		ServeOnNode(w, "n4", "cart-1-far", "shop.v1.Cart")
		w.Write()
		a := s.StartAgent(t, "--source", w.Source(), "--locality", "node").WaitReady()
		f := start()
		stream := testbed.OpenStreamTo(t, f.Conn, "shop.v1.Cart", "cart-1-here")
		answered, stop := testbed.CallConstantly(t, f.Conn, "shop.v1.Cart")
		waitOnlyAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-here")

		// While one pod of the node drains, the other pod of the node gets all calls.
		also, _ := ServeOnNode(w, "n1", "cart-1-also", "shop.v1.Cart")
		w.Write()
		testbed.WaitAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-here", "cart-1-also")
		testbed.Terminate(here)
		w.Write()
		waitOnlyAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-also")
		testbed.WaitNoCallsTo(t, first, "shop.v1.Cart", answered)
		testbed.CheckStreamStays(t, stream, "cart-1-here")

		testbed.Terminate(also)
		w.Write()
		waitOnlyAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-near")
		w.Remove(also)
		testbed.Terminate(near)
		w.Write()
		waitOnlyAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-region")
		w.Remove(near)
		w.Write()
		waitOnlyAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-region")
		testbed.CheckStreamStays(t, stream, "cart-1-here")

		// Calls move back as closer pods return.
		ServeOnNode(w, "n2", "cart-1-near2", "shop.v1.Cart")
		w.Write()
		waitOnlyAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-near2")
		second := testbed.OpenStreamTo(t, f.Conn, "shop.v1.Cart", "cart-1-near2")
		ServeOnNode(w, "n1", "cart-1-here2", "shop.v1.Cart")
		w.Write()
		waitOnlyAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-here2")
		testbed.CheckStreamStays(t, stream, "cart-1-here")
		testbed.CheckStreamStays(t, second, "cart-1-near2")
		testbed.WaitMoreCalls(t, answered)
		stop()
		a.WaitAccepted("prod/web", "cds", "eds")
		if st := a.Status(); st.Nacks != 0 {
			t.Errorf("%d rejections", st.Nacks)
		}
	})
}

// A server exits while its pod stays Ready. The pod is ejected after refused connections, and receives all calls again
// once the server restarts.
func TestDeadPodNearbyGetsNoCalls(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	w.Objects = zonedNodes()
	_, dead := ServeOnNode(w, "n1", "cart-1-here", "shop.v1.Cart")
	for _, name := range []string{"b", "c", "d"} {
		ServeOnNode(w, "n3", "cart-1-"+name, "shop.v1.Cart")
	}
	s.StartAgent(t, "--source", w.Write().Source(), "--locality", "node").WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	waitOnlyAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-here")
	dead.Stop()
	// Envoy ejects an endpoint after five refused connections.
	failed := 0
	for {
		if _, err := testbed.Call(t, e.Conn, "shop.v1.Cart"); err == nil {
			break
		}
		if failed++; failed > 5 {
			t.Fatal("more than 5 calls failed")
		}
	}
	// The tolerance is six standard deviations.
	if by := fixture.CountCalls(t, e.Conn, "shop.v1.Cart", 300); min(by["cart-1-b"], by["cart-1-c"], by["cart-1-d"]) < 50 {
		t.Errorf("the others answer %v, want about 100 calls each", by)
	}
	again, err := demo.StartSample("cart-1-here", dead.Addr(), []string{"shop.v1.Cart"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(again.Stop)
	waitOnlyAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-here")
}

// The locality annotation of a pod applies to calls by gRPC service, by the name of a Service,
// and by a route.
func TestLocalityAppliesToEveryAuthorityAndRoute(t *testing.T) {
	t.Parallel()
	testbed.ForEachClusterMode(t, func(t *testing.T, api string) {
		m := testbed.NewRouteNode(t)
		here, _ := ServeOnNode(m.Manifest, "n1", "users-1-here", "shop.Users")
		near, _ := ServeOnNode(m.Manifest, "n2", "users-1-near", "shop.Users")
		far, _ := ServeOnNode(m.Manifest, "n3", "users-1-far", "shop.Users")
		setPolicy := func(policy string) {
			for _, p := range []*corev1.Pod{here, near, far} {
				p.Annotations = map[string]string{kube.LocalityAnnotation: policy}
			}
			m.Apply()
		}
		m.ServiceObjects["nodes"] = zonedNodes()
		m.AddService("users", here, near, far)
		m.AddService("routed", here, near, far)
		m.SetRoute("GRPCRoute", "prod", "r", "routed", "  - {backendRefs: [{name: users, port: 80}]}")
		setPolicy("node")
		e := m.StartSidecar(t, api, "prod/me")
		conns := []*grpc.ClientConn{e.Conn, m.DialAuthority("users.prod:80"), m.DialAuthority("routed.prod:80")}
		for _, conn := range conns {
			waitOnlyAnsweredBy(t, conn, "shop.Users", "users-1-here")
		}
		clusters := slices.Sorted(slices.Values(e.ClusterNames()))
		setPolicy("zone")
		for _, conn := range conns {
			testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-here", "users-1-near")
		}
		testbed.Terminate(here)
		m.Apply()
		for _, conn := range conns {
			waitOnlyAnsweredBy(t, conn, "shop.Users", "users-1-near")
		}
		setPolicy("even")
		for _, conn := range conns {
			testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-near", "users-1-far")
		}
		if after := slices.Sorted(slices.Values(e.ClusterNames())); !slices.Equal(after, clusters) {
			t.Errorf("clusters %v, before %v", after, clusters)
		}
		if n, _ := e.Stat("cluster_manager.cluster_modified"); n != 0 {
			t.Errorf("%d clusters were changed", n)
		}
		e.CheckInSync()
	})
}

// The explain command shows the requested policy, and whether the agent can follow it.
func TestLocalityIsExplained(t *testing.T) {
	t.Parallel()
	m := testbed.NewRouteNode(t)
	here, _ := ServeOnNode(m.Manifest, "n1", "users-1-here", "shop.Users")
	near, _ := ServeOnNode(m.Manifest, "n2", "users-1-near", "shop.Users")
	far, _ := ServeOnNode(m.Manifest, "n4", "users-1-far", "shop.Users")
	m.AddService("users", here, near, far)
	m.Apply()
	a := m.Agent
	waitExplained := func(want string) {
		t.Helper()
		for _, args := range [][]string{
			{"explain", "call", "-o", "wide", "--from", "prod/me", "/shop.Users/Say"},
			{"explain", "call", "-o", "wide", "--from", "prod/me", "--authority", "users.prod:80", "/shop.Users/Say"},
			{"explain", "service", "-o", "wide", "shop.Users"},
		} {
			rig.Eventually(t, testbed.Timeout, func() error {
				if out := a.Run(args...); !strings.Contains(out, want) {
					return fmt.Errorf("%v does not say %q:\n%s", args, want, out)
				}
				return nil
			})
		}
	}
	waitExplained("even, the agent's default: calls are balanced across 3 endpoints")
	if part := a.Part("locality"); !strings.HasPrefix(part, "off: --locality is even") {
		t.Errorf("part locality is %q", part)
	}
	here.Annotations = map[string]string{kube.LocalityAnnotation: "node"}
	near.Annotations, far.Annotations = here.Annotations, here.Annotations
	m.Apply()
	waitExplained(`node, set by annotation, ignoring zones because the zone of node "n1" is unknown: ` +
		"1 of 3 endpoints, on node n1, receive all calls; failover to 2 elsewhere")
	if part := a.Part("locality"); !strings.HasPrefix(part, `on: the zone of node "n1" is unknown`) {
		t.Errorf("part locality is %q", part)
	}
	m.ServiceObjects["nodes"] = zonedNodes()
	far.Annotations = map[string]string{kube.LocalityAnnotation: "zone"}
	m.Apply()
	waitExplained("zone, the least restrictive of the pods' policies (node and zone): " +
		"2 of 3 endpoints, in zone z1, receive all calls; failover to 1 elsewhere")
	if part := a.Part("locality"); part != "on" {
		t.Errorf("part locality is %q", part)
	}
	far.Annotations = map[string]string{kube.LocalityAnnotation: "rack"}
	m.Apply()
	a.WaitLogged(`\"rack\" is ignored`)
}

// Without Node objects, the agent takes a node's zone from the labels of its pods.
func TestLocalityByTheZoneLabelsOfPods(t *testing.T) {
	t.Parallel()
	c := testbed.NewCluster(t)
	for node, zone := range map[string]string{"n1": "z1", "n2": "z1", "n3": "z2"} {
		p := testbed.NewPod("cart-1-"+node, "", 0)
		s := testbed.StartServer(t, p.Name, testbed.PortOfTemplate(c.Pods, p), []string{"shop.v1.Cart"})
		p = testbed.NewPod("cart-1-"+node, "", s.Port())
		p.Spec.NodeName = node
		p.Labels[corev1.LabelTopologyZone] = zone
		p.Annotations = map[string]string{kube.LocalityAnnotation: "zone"}
		c.Create(p, s.IP())
	}
	s := testbed.NewNode(t)
	a := s.StartAgent(t, c.SourceArgs()...).WaitReady()
	conn := s.DialProxyless(t, c.NS+"/web", "shop.v1.Cart")
	testbed.WaitAnsweredBy(t, conn, "shop.v1.Cart", "cart-1-n1", "cart-1-n2")
	c.Remove(t, c.Pods[slices.IndexFunc(c.Pods, func(p *corev1.Pod) bool { return p.Spec.NodeName == "n1" })])
	// That was the only pod on the agent's node, so the agent no longer knows its zone.
	testbed.WaitAnsweredBy(t, conn, "shop.v1.Cart", "cart-1-n2", "cart-1-n3")
	if part := a.Part("locality"); !strings.HasPrefix(part, "on: the zone of node") {
		t.Errorf("part locality is %q", part)
	}
	a.WaitAccepted(c.NS+"/web", "lds", "cds", "eds")
	if st := a.Status(); st.Nacks != 0 {
		t.Errorf("%d rejections", st.Nacks)
	}
}

// The close pods receive all calls while at least 71% of them are healthy. Below that, some calls spill over to the
// next priority (Envoy's overprovisioning factor of 1.4).
func TestDeadPodsNearbySendAShareOfTheCallsElsewhere(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	w.Objects = zonedNodes()
	var near []*demo.Sample
	for i := range 4 {
		_, server := ServeOnNode(w, "n1", fmt.Sprint("cart-1-near", i), "shop.v1.Cart")
		near = append(near, server)
	}
	for i := range 4 {
		ServeOnNode(w, "n3", fmt.Sprint("cart-1-far", i), "shop.v1.Cart")
	}
	s.StartAgent(t, "--source", w.Write().Source(), "--locality", "node").WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-near0", "cart-1-near1", "cart-1-near2", "cart-1-near3")
	waitEjected := func(dead uint64) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			_, _ = testbed.Call(t, e.Conn, "shop.v1.Cart")
			if n, _ := e.Stat("cluster.prod/shop_v1_Cart.outlier_detection.ejections_active"); n != dead {
				return fmt.Errorf("%d endpoints are ejected, want %d", n, dead)
			}
			return nil
		})
	}
	callsElsewhere := func() (n int) {
		for who, k := range fixture.CountCalls(t, e.Conn, "shop.v1.Cart", 200) {
			if strings.HasPrefix(who, "cart-1-far") {
				n += k
			}
		}
		return n
	}
	near[0].Stop()
	waitEjected(1)
	if n := callsElsewhere(); n != 0 {
		t.Errorf("with 3 of 4 healthy %d of 200 calls go elsewhere", n)
	}
	// Expect 60 of 200 calls (30%). Envoy picks each call's priority at random, so allow five standard deviations.
	// The share is initially smaller.
	near[1].Stop()
	waitEjected(2)
	rig.Eventually(t, testbed.Timeout, func() error {
		if n := callsElsewhere(); n < 28 || n > 92 {
			return fmt.Errorf("with 2 of 4 healthy %d of 200 calls go elsewhere, want 30 %%", n)
		}
		return nil
	})
}
