//go:build integration

package sources_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

func TestEndpointsFollowPodsOfTheAPIServer(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		c := testbed.NewCluster(t)
		a, first := c.Serve("cart-1-a", []string{"shop.v1.Cart"})
		s := testbed.NewNode(t)
		ag := s.StartAgent(t, c.SourceArgs()...).WaitReady()
		e := s.StartSidecar(t, api, c.NS+"/web")
		g := s.DialProxyless(t, c.NS+"/web", "shop.v1.Cart")
		name := c.NS + "/shop.v1.Cart"
		all := func(want map[string]string, pods ...string) {
			t.Helper()
			e.WaitEndpoints(name, want)
			testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", pods...)
			testbed.WaitAnsweredBy(t, g, "shop.v1.Cart", pods...)
		}
		all(map[string]string{first.Addr(): "HEALTHY"}, "cart-1-a")

		second := testbed.StartServer(t, "cart-1-b", first.Port(), []string{"shop.v1.Cart"})
		b := c.Create(testbed.NewPod("cart-1-b", "", first.Port()), "")
		c.SetReady(t, b, false, second.IP())
		c.SetReady(t, b, true)
		all(map[string]string{first.Addr(): "HEALTHY", second.Addr(): "HEALTHY"}, "cart-1-a", "cart-1-b")
		c.SetReady(t, b, false)
		all(map[string]string{first.Addr(): "HEALTHY"}, "cart-1-a")
		c.SetReady(t, b, true)
		all(map[string]string{first.Addr(): "HEALTHY", second.Addr(): "HEALTHY"}, "cart-1-a", "cart-1-b")

		stream := testbed.OpenStreamTo(t, e.Conn, "shop.v1.Cart", "cart-1-a")
		c.Terminate(t, a)
		all(map[string]string{first.Addr(): "DRAINING", second.Addr(): "HEALTHY"}, "cart-1-b")
		testbed.CheckStreamStays(t, stream, "cart-1-a")
		c.Remove(t, a)
		all(map[string]string{second.Addr(): "HEALTHY"}, "cart-1-b")
		testbed.CheckStreamStays(t, stream, "cart-1-a")

		// A terminating pod that is not Ready is no endpoint.
		c.Terminate(t, b)
		c.SetReady(t, b, false)
		e.WaitEndpoints(name, map[string]string{})
		e.CheckInSync()
		ag.WaitAccepted(c.NS+"/web", "eds")
		if st := ag.Status(); st.Source.Kind != "kube" || !st.Source.Synced || st.Source.Error != "" || st.Source.StaleSeconds != 0 || st.Nacks != 0 {
			t.Errorf("status: %+v", st)
		}
	})
}

// During a rollout two ReplicaSets of a Deployment serve different gRPC services. Each call goes
// to a revision that serves it.
func TestRolloutSendsCallsToRevisionsThatServeThem(t *testing.T) {
	c := testbed.NewCluster(t)
	old, _ := c.Serve("web-1-a", []string{"shop.v1.Web"})
	s := testbed.NewNode(t)
	a := s.StartAgent(t, c.SourceArgs()...).WaitReady()
	e := s.StartSidecar(t, "delta", c.NS+"/caller")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Web", "web-1-a")
	answered, stop := testbed.CallConstantly(t, e.Conn, "shop.v1.Web")
	if _, err := testbed.Call(t, e.Conn, "shop.v1.New"); status.Code(err) != codes.Unimplemented {
		t.Errorf("before the rollout: %v, want UNIMPLEMENTED", err)
	}

	c.Serve("web-2-a", []string{"shop.v1.Web", "shop.v1.New"})
	c.Serve("web-2-b", []string{"shop.v1.Web", "shop.v1.New"})
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Web", "web-1-a", "web-2-a", "web-2-b")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.New", "web-2-a", "web-2-b")
	testbed.WaitAnsweredBy(t, s.DialProxyless(t, c.NS+"/caller", "shop.v1.New"), "shop.v1.New", "web-2-a", "web-2-b")
	owners := map[string]string{}
	for _, o := range a.Owners() {
		if o.Namespace == c.NS {
			owners[o.Name] = o.Workload + " " + strings.Join(o.Services, ",")
		}
	}
	want := map[string]string{
		"ReplicaSet/web-1": "ReplicaSet/web shop.v1.Web",
		"ReplicaSet/web-2": "ReplicaSet/web shop.v1.New,shop.v1.Web",
	}
	if !maps.Equal(owners, want) {
		t.Errorf("owners %v, want %v", owners, want)
	}

	c.Terminate(t, old)
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Web", "web-2-a", "web-2-b")
	c.Remove(t, old)
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Web", "web-2-a", "web-2-b")
	testbed.WaitMoreCalls(t, answered)
	stop()
	e.CheckInSync()
}

// A StatefulSet replaces a pod by one of the same name, with another UID and another address. The
// owner stays the same.
func TestRecreatedStatefulSetPodIsCalledAtItsNewAddress(t *testing.T) {
	c := testbed.NewCluster(t)
	member := func(port int) *corev1.Pod {
		p := testbed.NewPod("db-1-0", "", port)
		p.Name = "db-0"
		p.Labels = map[string]string{"controller-revision-hash": "db-5d9"}
		p.OwnerReferences = []metav1.OwnerReference{harness.OwnedBy("StatefulSet", "db", types.UID("uid-db-"+c.NS))}
		return p
	}
	first := testbed.StartServer(t, "first", 0, []string{"shop.v1.DB"})
	p := c.Create(member(first.Port()), first.IP())
	s := testbed.NewNode(t)
	a := s.StartAgent(t, c.SourceArgs()...).WaitReady()
	e := s.StartSidecar(t, "delta", c.NS+"/web")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.DB", "first")
	for _, next := range []string{"second", "third"} {
		server := testbed.StartServer(t, next, first.Port(), []string{"shop.v1.DB"})
		c.Remove(t, p)
		p = c.Create(member(first.Port()), server.IP())
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.DB", next)
		e.WaitEndpoints(c.NS+"/shop.v1.DB", map[string]string{server.Addr(): "HEALTHY"})
	}
	n := 0
	for _, o := range a.Owners() {
		if o.Namespace == c.NS {
			n++
			if o.Name != "StatefulSet/db" || !slices.Equal(o.Pods, []string{c.NS + "/db-0"}) {
				t.Errorf("owner %+v", o)
			}
		}
	}
	if n != 1 {
		t.Errorf("%d owners, want one", n)
	}
}

func TestPodWithoutControllerIsServed(t *testing.T) {
	c := testbed.NewCluster(t)
	server := testbed.StartServer(t, "alone", 0, []string{"shop.v1.Alone"})
	p := testbed.NewPod("alone-1", "", server.Port())
	p.OwnerReferences, p.Labels = nil, nil
	p = c.Create(p, server.IP())
	s := testbed.NewNode(t)
	a := s.StartAgent(t, c.SourceArgs()...).WaitReady()
	e := s.StartSidecar(t, "delta", c.NS+"/web")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Alone", "alone")
	i := slices.IndexFunc(a.Owners(), func(o agent.OwnerView) bool { return o.Key == string(p.UID)+"/" })
	if i < 0 || a.Owners()[i].Name != "Pod/alone-1" {
		t.Errorf("owners %+v", a.Owners())
	}
}

func TestNamespaceSeesOnlyItsOwnServices(t *testing.T) {
	c, other := testbed.NewCluster(t), testbed.NewCluster(t)
	c.Serve("cart-1-a", []string{"shop.v1.Cart", "shop.v1.Here"})
	theirs := testbed.NewPod("cart-9-z", "", 0)
	server := testbed.StartServer(t, "cart-9-z", 0, []string{"shop.v1.Cart", "shop.v1.There"})
	theirs.Spec.Containers[0].Ports[0].ContainerPort = int32(server.Port())
	other.Create(theirs, server.IP())
	s := testbed.NewNode(t)
	s.StartAgent(t, c.SourceArgs()...).WaitReady()
	e := s.StartSidecar(t, "delta", c.NS+"/web")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-a")
	testbed.WaitAnsweredBy(t, s.DialProxyless(t, other.NS+"/web", "shop.v1.Cart"), "shop.v1.Cart", "cart-9-z")
	if _, err := testbed.Call(t, e.Conn, "shop.v1.There"); status.Code(err) != codes.Unimplemented {
		t.Errorf("a service of another namespace: %v, want UNIMPLEMENTED", err)
	}
	if text := e.Admin(t, "/clusters"); strings.Contains(text, other.NS) {
		t.Errorf("Envoy has clusters of another namespace:\n%s", text)
	}
}

// A namespace with the annotation fingerpost.dev/collect=false is not queried by reflection. A
// pod that declares its services is served without a query. Without the annotation the other pods
// are queried.
func TestAnnotationsDecideWhichPodsAreCollected(t *testing.T) {
	c := testbed.NewCluster(t)
	ns, err := c.Client.CoreV1().Namespaces().Get(t.Context(), c.NS, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	ns.Annotations = map[string]string{"fingerpost.dev/collect": "false"}
	if ns, err = c.Client.CoreV1().Namespaces().Update(t.Context(), ns, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	h := testbed.NewReflection()
	h.Hold()
	defer h.Release()
	c.Serve("quiet-1-a", []string{"shop.v1.Quiet"}, h.ServerOption())
	said := testbed.StartServer(t, "said-1-a", 0, []string{"shop.v1.Said"}, h.ServerOption())
	p := testbed.NewPod("said-1-a", "", said.Port())
	p.Annotations = map[string]string{"fingerpost.dev/services": "shop.v1.Said"}
	c.Create(p, said.IP())
	s := testbed.NewNode(t)
	a := s.StartAgent(t, c.SourceArgs()...).WaitReady()
	e := s.StartSidecar(t, "delta", c.NS+"/web")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Said", "said-1-a")
	if _, err := testbed.Call(t, e.Conn, "shop.v1.Quiet"); err == nil {
		t.Error("a pod that is not collected is called")
	}
	for _, o := range a.Owners() {
		if o.Namespace == c.NS && o.Name == "ReplicaSet/said-1" && (o.Knowledge != "known" || o.Origin != "declared") {
			t.Errorf("owner %+v", o)
		}
	}
	if n := h.Streams(); n != 0 {
		t.Errorf("%d pods were queried by reflection", n)
	}

	ns.Annotations = nil
	if _, err := c.Client.CoreV1().Namespaces().Update(t.Context(), ns, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	h.WaitAsked(t)
}

func TestAgentServesWithoutTheAPIServer(t *testing.T) {
	c := testbed.NewClusterIn(t, harness.StartAPIServer(t))
	gone, _ := c.Serve("cart-1-a", []string{"shop.v1.Cart"})
	c.Serve("cart-1-b", []string{"shop.v1.Cart"})
	args := c.SourceArgs()
	s := testbed.NewNode(t)
	a := s.StartAgent(t, args...).WaitReady()
	e := s.StartSidecar(t, "delta", c.NS+"/web")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
	dump := e.ConfigDump()
	answered, stop := testbed.CallConstantly(t, e.Conn, "shop.v1.Cart")

	c.Stop()
	rig.Eventually(t, 2*testbed.Timeout, func() error {
		if st := a.Status(); !st.Source.Synced || st.Source.Error == "" || st.Source.StaleSeconds == 0 {
			return fmt.Errorf("source %+v, want it stale", st.Source)
		}
		return nil
	})
	if out, errs, code := testbed.RunCommand(t, "status", "--check", "--admin-socket", a.AdminSocket); code != 1 {
		t.Errorf("status --check: exit %d, want 1\n%s%s", code, out, errs)
	}
	for _, path := range []string{"/live", "/ready"} {
		if code, body, err := a.Get(path); err != nil || code != 200 {
			t.Errorf("%s: %d %s %v, want 200: the agent serves its last known state", path, code, body, err)
		}
	}
	testbed.WaitMoreCalls(t, answered)
	testbed.WaitAnsweredBy(t, s.DialProxyless(t, c.NS+"/late", "shop.v1.Cart"), "shop.v1.Cart", "cart-1-a", "cart-1-b")
	testbed.CheckSame(t, "without the API server", dump, e.ConfigDump())

	// An agent that starts without an API server knows no pods, and answers no client.
	s2 := testbed.NewNode(t)
	a2 := s2.StartAgent(t, args...)
	rig.Eventually(t, testbed.Timeout, func() error {
		code, body, err := a2.Get("/ready")
		if err == nil && (code != 503 || !strings.Contains(body, "cache not synced: ")) {
			err = fmt.Errorf("/ready: %d %s", code, body)
		}
		return err
	})
	if code, body, err := a2.Get("/live"); err != nil || code != 200 {
		t.Errorf("/live: %d %s %v", code, body, err)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		if st := a2.Status(); st.Gate != "closed" || !strings.Contains(st.Reason, "refused") {
			return fmt.Errorf("the status has the gate %s and the reason %q", st.Gate, st.Reason)
		}
		return nil
	})
	held := openDeltaStream(t, s2, c.NS+"/web")
	if err := held.Subscribe(xds.Cluster); err != nil {
		t.Fatal(err)
	}
	if r, err := held.Next(t.Context()); status.Code(err) != codes.Unavailable || !strings.Contains(status.Convert(err).Message(), "still starting") {
		t.Errorf("a client of an agent that has not synced: %v, %v, want UNAVAILABLE", r, err)
	}

	c.Restart(t)
	c.Remove(t, gone)
	c.Serve("cart-1-c", []string{"shop.v1.Cart"})
	rig.Eventually(t, 2*testbed.Timeout, func() error {
		if st := a.Status(); st.Source.Error != "" || st.Source.StaleSeconds != 0 {
			return fmt.Errorf("source %+v", st.Source)
		}
		return nil
	})
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-b", "cart-1-c")
	testbed.WaitMoreCalls(t, answered)
	stop()
	e.CheckInSync()
	e.CheckNothingReplaced()
	a.Run("status", "--check")
	rig.Eventually(t, 2*testbed.Timeout, func() error {
		code, body, err := a2.Get("/ready")
		if err == nil && code != 200 {
			err = fmt.Errorf("/ready: %s", body)
		}
		return err
	})
	testbed.WaitAnsweredBy(t, s2.DialProxyless(t, c.NS+"/web", "shop.v1.Cart"), "shop.v1.Cart", "cart-1-b", "cart-1-c")
}

// openDeltaStream opens a delta stream that ends with the test.
func openDeltaStream(t *testing.T, s *testbed.Node, id string) *client.Stream {
	t.Helper()
	conn, err := client.Dial(s.ADSSocket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	stream, err := client.Open(t.Context(), conn, client.Options{Delta: true, Node: &corev3.Node{Id: id}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stream.Close)
	return stream
}

// When a node is drained, the last pod of a workload is deleted at the same time as its
// replacement becomes Ready. In either order the replacement becomes an endpoint, and it is not
// queried by reflection.
func TestReplacementOfTheLastPodIsServed(t *testing.T) {
	testbed.RequireOwnNetwork(t)
	c := testbed.NewCluster(t)
	s := testbed.NewNode(t)
	last, server := c.Serve("cart-1-a", []string{"shop.v1.Cart"})
	a := s.StartAgent(t, c.SourceArgs()...).WaitReady()
	stream := openDeltaStream(t, s, c.NS+"/web")
	name := c.NS + "/shop.v1.Cart"
	if err := stream.Subscribe(xds.Endpoint, name); err != nil {
		t.Fatal(err)
	}
	// waitOnlyEndpoint receives responses until want is the only endpoint.
	waitOnlyEndpoint := func(want string) {
		t.Helper()
		for got := []string{"nothing"}; !slices.Equal(got, []string{want}); {
			got = nil
			r, err := stream.Next(testbed.WithTimeout(t))
			if err != nil {
				t.Fatalf("waited for %s: %v; the agent has %+v", want, err, a.Services())
			}
			if len(r.Removed) > 0 {
				t.Fatalf("removed: %v", r.Removed)
			}
			var cla endpointv3.ClusterLoadAssignment
			if err := r.Resources[0].Body.UnmarshalTo(&cla); err != nil {
				t.Fatal(err)
			}
			for _, l := range cla.GetEndpoints() {
				for _, lb := range l.GetLbEndpoints() {
					got = append(got, lb.GetEndpoint().GetAddress().GetSocketAddress().GetAddress())
				}
			}
		}
	}
	waitOnlyEndpoint(server.IP())
	collects := a.Metric(`fingerpost_collects_total{result="known"}`)
	for i := range 30 {
		// There is no server at this address. The agent knows already what the owner serves.
		addr := fmt.Sprintf("192.0.2.%d", 1+i)
		next := c.Create(testbed.NewPod(fmt.Sprintf("cart-1-%d", i), "", server.Port()), "")
		c.SetReady(t, next, false, addr)
		var both sync.WaitGroup
		begin := make(chan struct{})
		both.Go(func() { <-begin; c.Remove(t, last) })
		both.Go(func() { <-begin; c.SetReady(t, next, true) })
		close(begin)
		both.Wait()
		waitOnlyEndpoint(addr)
		last = next
	}
	if n := a.Metric(`fingerpost_collects_total{result="known"}`); n != collects {
		t.Errorf("%s collects, want %s", n, collects)
	}
}
