//go:build integration

package sidecars_test

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// AddCaller adds a pod that serves nothing. upstreams is its annotation fingerpost.dev/upstreams,
// which declares the dependencies of the pod.
func AddCaller(w *testbed.Manifest, id, addr, upstreams string) *corev1.Pod {
	p := testbed.NewPod(id, addr, 50051)
	p.Spec.Containers[0].Ports = nil
	if upstreams != "" {
		p.Annotations = map[string]string{"fingerpost.dev/upstreams": upstreams}
	}
	return w.Add(p)
}

// moveToNamespace moves a Service and its pods to another namespace.
func moveToNamespace(namespace string, objects []any, pods ...*corev1.Pod) {
	for _, p := range pods {
		p.Namespace = namespace
	}
	for _, o := range objects {
		switch o := o.(type) {
		case *corev1.Service:
			o.Namespace = namespace
		case *discoveryv1.EndpointSlice:
			o.Namespace = namespace
			for i := range o.Endpoints {
				o.Endpoints[i].TargetRef.Namespace = namespace
			}
		}
	}
}

// GivenClusters returns the clusters that the agent preloaded for a client, sorted, as "declared prod/shop.Web" or
// "learned prod/shop.Web".
func GivenClusters(a *testbed.Agent, id string) []string {
	var all []string
	for _, p := range a.Proxies() {
		if p.ID != id {
			continue
		}
		for _, u := range p.Upstreams {
			all = append(all, u.Origin+" "+u.Cluster)
		}
	}
	slices.Sort(all)
	return all
}

// A sidecar receives the clusters of declared dependencies up front, so its first call does not need an agent.
func TestDeclaredDependenciesAreSentBeforeTheFirstCall(t *testing.T) {
	t.Parallel()
	m := testbed.NewRouteNode(t)
	web, _ := m.Serve("web-1-a", []string{"shop.Web", "shop.Other"})
	users, _ := m.Serve("users-1-a", []string{"shop.Users"})
	m.AddService("web", web)
	m.AddService("users", users)
	AddCaller(m.Manifest, "me-1-a", "10.9.9.9", "shop.Web, users.prod:80, Web/shop.Web,, shop.Late, what is this, late:80/shop.Late")
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/me-1-a")
	want := []string{"at/late:80/shop.Late", "at/users.prod:80/shop.Users", "at/web/shop.Web", "prod/shop.Late", "prod/shop.Web"}
	got := e.ClusterNames()
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("before the first call the sidecar has %v, want %v", got, want)
	}
	for i := range want {
		want[i] = "declared " + want[i]
	}
	if got := GivenClusters(m.Agent, "prod/me-1-a"); !slices.Equal(got, want) {
		t.Errorf("proxies shows %v, want %v", got, want)
	}
	out := m.Agent.Run("explain", "pod", "-o", "wide", "prod/me-1-a")
	for _, says := range []string{
		"declares a dependency on /shop.Web, via prod/shop.Web\n", "declares a dependency on users.prod:80, via at/users.prod:80/shop.Users\n",
		"declares a dependency on late:80/shop.Late, via at/late:80/shop.Late: no Service or headless Service pod has this name",
		`annotation fingerpost.dev/upstreams: "what is this" is ignored: invalid Service name`,
	} {
		if !strings.Contains(out, says) {
			t.Errorf("explain pod does not say %q:\n%s", says, out)
		}
	}
	if out := m.Agent.Run("proxies", "-o", "wide"); !strings.Contains(out, "on-demand (5 declared)") {
		t.Errorf("proxies:\n%s", out)
	}
	// A declared dependency may be created later. The sidecar gets it without a call.
	late, _ := m.Serve("late-1-a", []string{"shop.Late"})
	m.AddService("late", late)
	m.Apply()
	e.WaitFor(t, testbed.Timeout, func() error {
		for _, name := range []string{"prod/shop.Late", "at/late:80/shop.Late"} {
			if d := e.ConfigDump()["dynamic_active_clusters "+name]; !strings.Contains(d, `"EDS"`) {
				return fmt.Errorf("%s is %s", name, d)
			}
		}
		return nil
	})
	m.Agent.Stop()
	for authority, c := range map[string][2]string{
		"users.prod:80": {"shop.Users", "users-1-a"}, "web": {"shop.Web", "web-1-a"}, "late:80": {"shop.Late", "late-1-a"},
	} {
		if who, err := testbed.Call(t, m.DialAuthority(authority), c[0]); err != nil || who != c[1] {
			t.Errorf("first call of %s at %s: %q, %v", c[0], authority, who, err)
		}
	}
	for service, pod := range map[string]string{"shop.Web": "web-1-a", "shop.Late": "late-1-a"} {
		if who, err := testbed.Call(t, e.Conn, service); err != nil || who != pod {
			t.Errorf("first call of %s: %q, %v", service, who, err)
		}
	}
	if _, err := testbed.Call(t, e.Conn, "shop.Other"); status.Code(err) != codes.Unavailable {
		t.Errorf("first call of a service that is not declared: %v", err)
	}
}

// A sidecar that preloads all clusters has the Services of its own namespace, plus those in other namespaces that its
// pod declares.
func TestDeclaredDependenciesInOtherNamespacesWithAllClusters(t *testing.T) {
	t.Parallel()
	for _, api := range []string{"all", "sotw"} {
		t.Run(api, func(t *testing.T) {
			m := testbed.NewRouteNode(t)
			web, _ := m.Serve("web-1-a", []string{"shop.Web"})
			m.AddService("web", web)
			moveToNamespace("far", m.ServiceObjects["web"], web)
			AddCaller(m.Manifest, "other-1-a", "10.9.9.8", "")
			AddCaller(m.Manifest, "me-1-a", "10.9.9.9", "web.far.svc/shop.Web,late.far,shop.X,web.prod")
			m.Apply()
			e := m.StartSidecar(t, api, "prod/me-1-a")
			want := []string{"at/web.far:80/", "at/web.far:80/shop.Web"}
			if got := slices.Sorted(slices.Values(e.ClusterNames())); !slices.Equal(got, want) {
				t.Errorf("the sidecar has %v, want %v", got, want)
			}
			for _, authority := range []string{"web.far", "web.far.svc.cluster.local:80", "Web.far."} {
				if who, err := testbed.Call(t, m.DialAuthority(authority), "shop.Web"); err != nil || who != "web-1-a" {
					t.Errorf("%s: %q, %v", authority, who, err)
				}
			}
			if out := m.Agent.Run("explain", "call", "-o", "wide", "--from", "prod/me-1-a", "--authority", "web.far", "/shop.Web/Say"); !strings.Contains(out, "OK: routed to 1 endpoint of port 80 of Service far/web") || !strings.Contains(out, "cluster of at/web.far:80/shop.Web: acknowledged") {
				t.Errorf("explain call:\n%s", out)
			}
			// Another pod of the same namespace does not get the cluster.
			other := testbed.ConnectADS(t, m.ADSSocket, client.Options{Delta: api == "all", Node: &corev3.Node{Id: "prod/other-1-a"}})
			other.SubscribeAll()
			other.WaitUntil(func() error {
				if len(other.ResourceNames(xds.Route)) == 0 {
					return errors.New("no route table yet")
				}
				return nil
			})
			if got := other.ResourceNames(xds.Cluster); len(got) != 0 {
				t.Errorf("a client without declared dependencies has %v", got)
			}
			if out := m.Agent.Run("explain", "call", "-o", "wide", "--from", "prod/other-1-a", "--authority", "web.far", "/shop.Web/Say"); !strings.Contains(out, "add web.far:80 to the calling pod's fingerpost.dev/upstreams annotation") {
				t.Errorf("explain call of a pod that does not declare it:\n%s", out)
			}
			// A restart removes nothing, and a declared dependency that is created later is sent.
			answered, stop := testbed.CallConstantly(t, m.DialAuthority("web.far"), "shop.Web")
			defer stop()
			m.Agent.Stop()
			m.Agent = m.StartAgent(t, "--source", m.Source()).WaitReady()
			m.Agent.WaitAccepted("prod/me-1-a", "cds", "lds")
			testbed.WaitMoreCalls(t, answered)
			late, _ := m.Serve("late-1-a", []string{"shop.Late"})
			m.AddService("late", late)
			moveToNamespace("far", m.ServiceObjects["late"], late)
			m.Apply()
			testbed.WaitAnsweredBy(t, m.DialAuthority("late.far"), "shop.Late", "late-1-a")
			testbed.WaitMoreCalls(t, answered)
			stop()
		})
	}
}

// ConnectOnDemandFrom opens a delta stream with on-demand clusters from a network. id is the node.id that the client
// claims.
func ConnectOnDemandFrom(s *testbed.Node, t *testing.T, from *harness.Network, id string) *testbed.ADSClient {
	t.Helper()
	meta, err := structpb.NewStruct(map[string]any{"fingerpost.dev/clusters": "on-demand"})
	if err != nil {
		t.Fatal(err)
	}
	return testbed.OpenADS(t, testbed.DialUnixFrom(t, from, s.ADSSocket, "localhost"), client.Options{Delta: true, Node: &corev3.Node{Id: id, Metadata: meta}})
}

// FirstClusters waits for the first CDS response and returns the cluster names.
func FirstClusters(c *testbed.ADSClient) []string {
	c.T.Helper()
	c.WaitUntil(func() error {
		if len(c.ReceivedOf(xds.Cluster)) == 0 {
			return fmt.Errorf("no clusters yet; stream: %v", c.Err())
		}
		return nil
	})
	names := c.ReceivedOf(xds.Cluster)[0].Names()
	slices.Sort(names)
	return names
}

// The agent learns a workload's dependencies from the requests of its authenticated pods, and preloads those clusters
// for later pods. Requests from clients that only claim to be such a pod are ignored.
func TestDependenciesAreLearnedFromAuthenticatedPodsOnly(t *testing.T) {
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	s.Network = harness.NewNetwork(t)
	s.AddWiredPod(w, "prod", "web-1-a", "10.79.0.2", "shop.Web,shop.Secret,shop.Late2")
	networks := map[string]*harness.Network{}
	for i, id := range []string{"me-1-a", "me-2-b", "other-1-a", "me-2-c"} {
		addr := fmt.Sprintf("10.79.0.%d", 10+i)
		networks[id] = harness.NewNetwork(t)
		s.Network.Wire(t, "v"+id, networks[id], addr)
		AddCaller(w, id, addr, "")
	}
	state := filepath.Join(t.TempDir(), "state")
	args := []string{"--source", w.Write().Source(), "--state-dir", state}
	a := s.StartAgent(t, args...).WaitReady()

	one := ConnectOnDemandFrom(s, t, networks["me-1-a"], "prod/me-1-a")
	one.MustSubscribe(xds.Cluster)
	if got := FirstClusters(one); len(got) != 0 {
		t.Errorf("the first response to the first pod has %v", got)
	}
	one.MustSubscribe(xds.Cluster, "prod/shop.Web", "prod/shop.Nobody", "at/nobody:80/shop.Web", "prod/shop.Late", "at/10.79.0.3:50051/shop.Late", "at/10.79.0.2:50051/shop.Web")
	for _, name := range []string{"prod/shop.Web", "prod/shop.Nobody", "at/10.79.0.2:50051/shop.Web"} {
		one.WaitCluster(name)
	}
	// These clients claim a node.id. One is not authenticated, and one is another pod.
	unauthenticated := ConnectOnDemandFrom(s, t, harness.NewNetwork(t), "prod/me-1-a")
	unauthenticated.MustSubscribe(xds.Cluster, "*", "prod/shop.Secret")
	unauthenticated.WaitCluster("prod/shop.Secret")
	if got := GivenClusters(a, "prod/me-1-a"); len(got) != 0 {
		t.Errorf("a client that is not authenticated is given %v", got)
	}
	otherPod := ConnectOnDemandFrom(s, t, networks["other-1-a"], "prod/me-1-a")
	otherPod.MustSubscribe(xds.Cluster, "*", "prod/shop.Late2")
	otherPod.WaitCluster("prod/shop.Late2")
	if out := a.Run("explain", "workload", "-o", "wide", "prod/me"); !strings.Contains(out, "calls prod/shop.Web, last used by a sidecar") || strings.Contains(out, "Secret") || strings.Contains(out, "Late2") || strings.Contains(out, "Nobody") {
		t.Errorf("explain workload:\n%s", out)
	}
	learned := []string{"at/10.79.0.2:50051/shop.Web", "prod/shop.Web"}
	two := ConnectOnDemandFrom(s, t, networks["me-2-b"], "prod/me-2-b") // belongs to a later revision
	two.MustSubscribe(xds.Cluster)
	if got := FirstClusters(two); !slices.Equal(got, learned) {
		t.Errorf("the first response to a later pod has %v, want %v", got, learned)
	}
	if got, want := GivenClusters(a, "prod/me-2-b"), []string{"learned " + learned[0], "learned " + learned[1]}; !slices.Equal(got, want) {
		t.Errorf("proxies shows %v, want %v", got, want)
	}
	if got := a.Metric("fingerpost_learned_upstreams"); got != "3" {
		t.Errorf("fingerpost_learned_upstreams is %s, want 3", got)
	}
	// No pod served shop.Late when it was requested. The agent learns it once a pod does.
	late := func() string { return one.Versions()["cds prod/shop.Late"] }
	one.WaitCluster("prod/shop.Late")
	placeholder := late()
	pod, _ := s.AddWiredPod(w, "prod", "late-1-a", "10.79.0.3", "shop.Late")
	w.Write()
	one.WaitUntil(func() error {
		if late() == placeholder {
			return errors.New("the client still has the placeholder of shop.Late")
		}
		return nil
	})
	one.Stop()
	two.Stop()
	a.Stop()
	if got, want := learnedNames(t, state), []string{
		"at/10.79.0.2:50051/shop.Web", "at/10.79.0.3:50051/shop.Late", "prod/shop.Late", "prod/shop.Late2", "prod/shop.Web",
	}; !slices.Equal(got, want) {
		t.Errorf("the checkpoint has %v, want %v", got, want)
	}
	// After shop.Late has lost its only pod, its clusters are not sent.
	w.Remove(pod)
	w.Write()
	s.StartAgent(t, args...).WaitReady()
	three := ConnectOnDemandFrom(s, t, networks["me-2-c"], "prod/me-2-c")
	three.MustSubscribe(xds.Cluster)
	if got := FirstClusters(three); !slices.Equal(got, learned) {
		t.Errorf("after a restart the first response to a pod has %v, want %v", got, learned)
	}
	four := ConnectOnDemandFrom(s, t, networks["other-1-a"], "prod/other-1-a")
	four.MustSubscribe(xds.Cluster)
	if got := FirstClusters(four); !slices.Equal(got, []string{"prod/shop.Late2"}) {
		t.Errorf("the first response to the other workload has %v", got)
	}
}

// learnedNames returns the learned dependencies of all workloads in the checkpoint, sorted.
func learnedNames(t *testing.T, state string) (names []string) {
	t.Helper()
	saved, err := (&nodecache.Checkpoint{Dir: state}).Load()
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range saved.Learned {
		names = slices.AppendSeq(names, maps.Keys(l.Names))
	}
	slices.Sort(names)
	return names
}

// ServeIn starts a gRPC server in a network, and adds a pod for it. Only clients in that network
// can reach the server, so the pod declares its services.
func ServeIn(w *testbed.Manifest, in *harness.Network, id string, services ...string) *demo.Sample {
	w.T.Helper()
	var server *demo.Sample
	if err := in.Do(func() (err error) {
		server, err = demo.StartSample(id, testbed.NextAddr()+":0", services)
		return err
	}); err != nil {
		w.T.Fatal(err)
	}
	w.T.Cleanup(server.Stop)
	p := testbed.NewPod(id, server.IP(), server.Port())
	p.Annotations = map[string]string{"fingerpost.dev/services": strings.Join(services, ",")}
	w.Add(p)
	return server
}

// After a hot restart the new Envoy has only the clusters that the agent sends in the first
// response. These include the learned dependencies of the workload, so calls to them work even if
// the agent stops again.
func TestLearnedDependenciesWorkAfterAHotRestartWithoutAnAgent(t *testing.T) {
	harness.Tool(t, "envoy")
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	s.Network = harness.NewNetwork(t)
	me := harness.NewNetwork(t)
	s.Network.Wire(t, "vme", me, "10.80.0.2")
	ServeIn(w, me, "web-1-a", "shop.Web", "shop.Once", "shop.Never")
	ServeIn(w, me, "cart-1-a", "shop.Cart")
	AddCaller(w, "me-1-a", "10.80.0.2", "shop.Cart")
	args := []string{"--source", w.Write().Source(), "--state-dir", filepath.Join(t.TempDir(), "state")}
	a := s.StartAgent(t, args...).WaitReady()
	e := StartHotRestartingIn(s, t, me, "delta", "prod/me-1-a")
	if p, err := a.IdentityOf("prod/me-1-a"); err != nil || p.Identity.Pod != "prod/me-1-a" {
		t.Fatalf("%+v, %v", p, err)
	}
	testbed.WaitAnsweredBy(t, e.current.Conn, "shop.Web", "web-1-a")
	testbed.WaitAnsweredBy(t, e.current.Conn, "shop.Once", "web-1-a")
	unary, stopUnary := testbed.CallConstantly(t, e.current.Conn, "shop.Web")
	fresh, stopFresh := e.CallOnNewConnections("shop.Web")
	streams, stopStreams := e.OpenStreams("shop.Web")
	checkTraffic := func() {
		t.Helper()
		testbed.WaitMoreCalls(t, unary)
		testbed.WaitMoreCalls(t, fresh)
		before := streams()
		rig.Eventually(t, testbed.Timeout, func() error {
			if streams() == before {
				return errors.New("no stream has ended without an error")
			}
			return nil
		})
	}
	a.Stop()
	checkTraffic()
	parent := e.StartNext()
	checkTraffic() // the child waits for the agent, and the parent serves
	if _, err := testbed.Call(t, e.current.Conn, "shop.Once"); err != nil {
		t.Errorf("call to a service that the parent knows, while the child waits: %v", err)
	}
	a = s.StartAgent(t, args...).WaitReady()
	e.current.WaitReady(t, testbed.Timeout)
	a.Kill()
	checkTraffic()
	parent.Ended(t, testbed.Timeout)
	checkTraffic()
	for _, name := range []string{"shop.Once", "shop.Cart"} {
		if _, err := testbed.Call(t, e.current.Conn, name); err != nil {
			t.Errorf("first call to %s through the child: %v", name, err)
		}
	}
	if _, err := testbed.Call(t, e.current.Conn, "shop.Never"); status.Code(err) != codes.Unavailable {
		t.Errorf("first call to a service that is not learned, without an agent: %v", err)
	}
	// With an agent, calls to new services work again.
	a = s.StartAgent(t, args...).WaitReady()
	testbed.WaitAnsweredBy(t, e.current.Conn, "shop.Never", "web-1-a")
	a.WaitAccepted("prod/me-1-a", "cds", "lds")
	checkTraffic()
	for _, stop := range []func(){stopUnary, stopFresh, stopStreams} {
		stop()
	}
	given := GivenClusters(a, "prod/me-1-a")
	for _, want := range []string{"declared prod/shop.Cart", "learned prod/shop.Once", "learned prod/shop.Web"} {
		if !slices.Contains(given, want) {
			t.Errorf("the sidecar was not given %s, only %v", want, given)
		}
	}
	// The sidecar has shop.Cart because it is declared. Calls to it request nothing, so it is not
	// learned.
	if out := a.Run("explain", "workload", "-o", "wide", "prod/me"); strings.Contains(out, "calls prod/shop.Cart") || !strings.Contains(out, "declares a dependency on /shop.Cart") {
		t.Errorf("explain workload:\n%s", out)
	}
	e.current.CheckInSync()
}
