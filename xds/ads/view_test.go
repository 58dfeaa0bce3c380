package ads_test

import (
	"slices"
	"sync"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

const (
	nsScope   xds.Scope = "ns/prod"
	backScope xds.Scope = "fallback/prod"
)

// fakeDemand records the requested names, and publishes a fallback for each.
type fakeDemand struct {
	w *testServer

	// mu guards the fields below.
	mu       sync.Mutex
	names    []string
	itself   []string // names that the client requested itself
	dropped  []string
	closed   bool
	exchange []xds.Scope // returned once
}

func (a *fakeDemand) Ask(names []string, itself bool) []xds.Scope {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, n := range names {
		if a.names = append(a.names, n); itself {
			a.itself = append(a.itself, n)
		}
		a.w.set(in(backScope, cluster(n, 99)))
	}
	scopes := a.exchange
	a.exchange = nil
	return scopes
}

func (a *fakeDemand) Drop(names []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.dropped = append(a.dropped, names...)
}

func (a *fakeDemand) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
}

func (a *fakeDemand) read(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
}

// newOnDemandServer returns a ready server whose delta clients use on-demand clusters.
func newOnDemandServer(t *testing.T, wanted ...string) (*testServer, *fakeDemand) {
	w, a := newStartingOnDemandServer(t, wanted...)
	w.server.SetReady()
	return w, a
}

// newStartingOnDemandServer is newOnDemandServer before SetReady.
func newStartingOnDemandServer(t *testing.T, wanted ...string) (*testServer, *fakeDemand) {
	a := &fakeDemand{}
	w := newTestServer(t, ads.Options{View: func(in ads.ClientInfo) (ads.View, error) {
		v := ads.View{Scopes: []xds.Scope{nsScope, xds.Shared}}
		if in.Delta {
			v.Demand, v.Fallback, v.Closed, v.Wanted = a, backScope, a.Close, func() []ads.InitialCluster {
				var list []ads.InitialCluster
				for _, name := range wanted {
					list = append(list, ads.InitialCluster{Cluster: name, Origin: "test"})
				}
				return list
			}
		}
		return v, nil
	}})
	a.w = w
	return w, a
}

func TestClientOnDemandGetsTheClustersThatItRequests(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w, a := newOnDemandServer(t)
		w.set(in(nsScope, cluster("A", 1)), in(nsScope, cla("A", 1)), in(nsScope, cluster("B", 1)), cluster("tracing", 1), listener("egress", 1))
		s := w.delta()
		s.subscribe(cds)
		s.expect(cds, "tracing")
		s.subscribe(lds)
		s.expect(lds, "egress")
		w.set(in(nsScope, cluster("B", 2)))
		s.expectNothing()
		s.subscribe(cds, "A")
		s.expect(cds, "A")
		s.subscribe(eds, "A")
		s.expect(eds, "A")
		w.set(in(nsScope, cla("A", 2)))
		s.expect(eds, "A")
		all := w.sotw()
		all.subscribe(cds)
		all.expect(cds, "A", "B", "tracing")
		if cs := w.server.Clients(); len(cs) != 2 || cs[0].Clusters == cs[1].Clusters {
			t.Errorf("clients: %+v", cs)
		}
		s.unsubscribe(cds, "A")
		w.waitFor("dropped", func() (ok bool) { a.read(func() { ok = slices.Equal(a.dropped, []string{"A"}) }); return })
		s.Close()
		w.waitFor("closed", func() (ok bool) { a.read(func() { ok = a.closed }); return })
	})
}

func TestFallbackIsReplacedByTheClusterAndBack(t *testing.T) {
	w, _ := newOnDemandServer(t)
	s := w.delta()
	s.subscribe(cds)
	s.expect(cds)
	s.subscribe(cds, "A")
	fallback := s.expect(cds, "A").Resources[0].Version
	for rev := range 3 {
		own := in(nsScope, cluster("A", rev))
		w.set(own)
		if got := s.expect(cds, "A").Resources[0].Version; got != own.Version {
			t.Fatalf("got version %s, want %s", got, own.Version)
		}
		w.remove(own)
		if got := s.expect(cds, "A").Resources[0].Version; got != fallback {
			t.Fatalf("got version %s, want %s", got, fallback)
		}
	}
	s.expectNothing()
}

// The client has a cluster from an earlier stream that the agent does not know yet.
func TestFallbackWaitsUntilTheClusterIsKnownNotToExist(t *testing.T) {
	own, other := in(nsScope, cluster("A", 1)), in(nsScope, cluster("A", 2))
	for name, c := range map[string]struct {
		then func(*testServer)
		want string // version; empty: no response
	}{
		"it is learned as it was":    {func(w *testServer) { w.set(own); w.setCompleteness(nsScope, xds.Complete) }, ""},
		"it is learned otherwise":    {func(w *testServer) { w.set(other); w.setCompleteness(nsScope, xds.Complete) }, other.Version},
		"the cluster does not exist": {func(w *testServer) { w.setCompleteness(nsScope, xds.Complete) }, cluster("A", 99).Version},
		"it was there and is gone":   {func(w *testServer) { w.set(own); w.remove(own) }, cluster("A", 99).Version},
	} {
		for _, named := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				w, _ := newOnDemandServer(t)
				w.setCompleteness(nsScope, xds.Pending)
				var m client.Memory
				m.Resources[cds] = map[string]client.Resource{"A": {Name: "A", Version: own.Version}}
				s := w.connect(client.Options{Delta: true, Memory: m})
				if named {
					s.subscribe(cds, "*", "A")
				} else {
					s.subscribe(cds) // the client had the cluster without requesting it, see Server.SubscribeClusters
				}
				s.expect(cds)
				s.expectNothing()
				c.then(w)
				if c.want == "" {
					s.expectNothing()
				} else if got := s.expect(cds, "A").Resources[0].Version; got != c.want {
					t.Errorf("got version %s, want %s", got, c.want)
				}
			})
		}
	}
}

func TestPushedClusterThatChangedBetweenStreamsIsSent(t *testing.T) {
	w, _ := newOnDemandServer(t)
	w.set(in(nsScope, cluster("A", 2)))
	var m client.Memory
	m.Resources[cds] = map[string]client.Resource{"A": {Name: "A", Version: cluster("A", 1).Version}}
	s := w.connect(client.Options{Delta: true, Memory: m})
	s.subscribe(cds)
	s.expect(cds, "A")
}

func TestClientGetsAnotherRouteTableWithItsScopes(t *testing.T) {
	w, a := newOnDemandServer(t)
	w.set(in(nsScope, route("egress", 1)), in("table/asking", route("egress", 2)))
	s := w.delta()
	s.subscribe(cds)
	s.expect(cds)
	s.subscribe(rds, "egress")
	s.expect(rds, "egress")
	s.subscribe(cds, "A")
	s.expect(cds, "A")
	a.read(func() { a.exchange = []xds.Scope{"table/asking", nsScope, xds.Shared} })
	s.subscribe(cds, "B")
	got := map[xds.Type]client.Response{}
	for range 2 {
		r := s.next()
		got[r.Type] = r
	}
	if r := got[rds]; len(r.Resources) != 1 || r.Resources[0].Version != route("egress", 2).Version {
		t.Errorf("the route table is %+v", r)
	}
	if r := got[cds]; !slices.Equal(r.Names(), []string{"B"}) {
		t.Errorf("the clusters are %+v", r)
	}
	w.set(in(nsScope, route("egress", 3))) // shadowed by the new scope's route
	own := in(nsScope, cluster("A", 1))
	w.set(own)
	s.expect(cds, "A")
	w.remove(own)
	s.expect(cds, "A")
	s.expectNothing()
}

func TestInitialClustersComeWithoutARequest(t *testing.T) {
	w, a := newOnDemandServer(t, "A")
	w.set(in(nsScope, cluster("A", 1)), in(nsScope, cluster("B", 1)))
	s := w.delta()
	s.subscribe(cds)
	s.expect(cds, "A")
	if !w.server.SubscribeClusters("prod/a-1", "B") || w.server.SubscribeClusters("prod/stranger", "B") {
		t.Error("Want finds the wrong streams")
	}
	s.expect(cds, "B")
	w.server.SubscribeClusters("prod/a-1", "B")
	w.set(in(nsScope, cluster("B", 2)))
	s.expect(cds, "B")
	s.expectNothing()
	a.read(func() {
		if !slices.Contains(a.names, "A") || !slices.Contains(a.names, "B") || len(a.itself) > 0 {
			t.Errorf("the demand heard of %v, and that the client asked for %v", a.names, a.itself)
		}
	})
	if cs := w.server.Clients(); len(cs) != 1 || !slices.Equal(cs[0].Upstreams, []ads.InitialCluster{{Cluster: "A", Origin: "test"}}) {
		t.Errorf("clients: %+v", cs)
	}
}

// View.Wanted is called when the server is ready, not when the client connects.
func TestInitialClustersComeWithTheFirstAnswerOfAStartingAgent(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w, _ := newStartingOnDemandServer(t, "A", "B")
		s := w.delta()
		s.subscribe(cds)
		w.waitFor("connected", func() bool { return len(w.server.Clients()) == 1 })
		w.set(in(nsScope, cluster("A", 1)), in(nsScope, cluster("C", 1)), cluster("tracing", 1))
		w.server.SetReady()
		got := s.expect(cds, "A", "B", "tracing")
		for _, r := range got.Resources {
			if r.Name == "B" && r.Version != cluster("B", 99).Version {
				t.Errorf("B, which does not exist, has version %s", r.Version)
			}
		}
		// The client has the cluster before its first call.
		w.set(in(nsScope, cluster("B", 1)))
		s.expect(cds, "B")
		s.expectNothing()
	})
}

func TestClientWithoutAWildcardGetsNoInitialClusters(t *testing.T) {
	w, _ := newOnDemandServer(t, "A")
	w.set(in(nsScope, cluster("A", 1)), in(nsScope, cluster("B", 1)))
	s := w.delta()
	s.subscribe(cds, "B")
	s.expect(cds, "B")
	s.expectNothing()
}

// A client that reconnects gets the initial clusters that it lacks.
func TestInitialClustersOfAClientThatReconnects(t *testing.T) {
	w, a := newOnDemandServer(t, "A", "B")
	w.set(in(nsScope, cluster("A", 1)), in(nsScope, cluster("B", 1)), in(nsScope, cluster("C", 1)))
	var m client.Memory
	m.Resources[cds] = map[string]client.Resource{
		"A": {Name: "A", Version: cluster("A", 1).Version}, "C": {Name: "C", Version: cluster("C", 1).Version},
	}
	s := w.connect(client.Options{Delta: true, Memory: m})
	s.subscribe(cds, "*", "C")
	s.expect(cds, "B")
	s.expectNothing()
	w.set(in(nsScope, cluster("A", 2)))
	s.expect(cds, "A")
	a.read(func() {
		if !slices.Equal(a.itself, []string{"C"}) {
			t.Errorf("the client asked for %v", a.itself)
		}
	})
}

func TestViewIsClosedIfTheClientLeavesDuringItsFirstRequest(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a := &fakeDemand{}
		entered, leave := make(chan struct{}), make(chan struct{})
		w := newTestServer(t, ads.Options{View: func(ads.ClientInfo) (ads.View, error) {
			close(entered)
			<-leave
			return ads.View{Scopes: []xds.Scope{nsScope}, Demand: a, Closed: a.Close}, nil
		}})
		a.w = w
		s := w.delta()
		s.subscribe(cds, "A")
		<-entered
		s.Close()
		if err := w.server.Shutdown(w.ctx, 0); err != nil {
			t.Fatal(err)
		}
		a.read(func() {
			if a.closed {
				t.Error("closed before it began")
			}
		})
		close(leave)
		w.waitFor("closed", func() (ok bool) { a.read(func() { ok = a.closed }); return })
	})
}

const dialScope xds.Scope = "api/dial/prod"

// fakeHandler publishes a listener for each name.
type fakeHandler struct {
	w *testServer

	// mu guards the fields below.
	mu     sync.Mutex
	names  map[string]bool
	closed bool
}

func (d *fakeHandler) Ask(t xds.Type, names []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, n := range names {
		if name := t.String() + " " + n; t == lds && !d.names[name] {
			d.names[name] = true
			d.w.set(in(dialScope, listener(n, 1)))
		}
	}
}

func (d *fakeHandler) Drop(t xds.Type, names []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, n := range names {
		delete(d.names, t.String()+" "+n)
	}
}

func (d *fakeHandler) Close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
}

func (d *fakeHandler) has(names ...string) func() bool {
	return func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return len(d.names) == len(names) && !slices.ContainsFunc(names, func(n string) bool { return !d.names[n] })
	}
}

func TestHandlerPublishesNamedResourcesForItsClientOnly(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, delta := range []bool{false, true} {
			d := &fakeHandler{names: map[string]bool{}}
			w := newTestServer(t, ads.Options{View: func(in ads.ClientInfo) (ads.View, error) {
				node := in.Node
				v := ads.View{Scopes: []xds.Scope{dialScope, xds.Shared}}
				if node.GetId() == "prod/a-1" {
					v.Dialer = d
				}
				return v, nil
			}})
			d.w = w
			w.server.SetReady()
			w.set(listener("egress", 1))
			s := w.sotw()
			if delta {
				s = w.delta()
			}
			s.subscribe(lds, "A")
			s.expect(lds, "A")
			s.subscribe(lds, "B")
			if delta {
				s.expect(lds, "B")
			} else {
				s.expect(lds, "A", "B")
			}
			w.waitFor("both are asked for", d.has("lds A", "lds B"))
			s.unsubscribe(lds, "A")
			w.waitFor("one is", d.has("lds B"))
			s.Close()
			w.waitFor("closed", func() bool { d.mu.Lock(); defer d.mu.Unlock(); return d.closed })
			// A wildcard does not include them.
			other := w.delta()
			other.subscribe(lds)
			other.expect(lds, "egress")
			other.Close()
		}
	})
}

func TestHandlerIsToldOfMissingNamesThatAreDropped(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		d := &fakeHandler{names: map[string]bool{}}
		w := newTestServer(t, ads.Options{View: func(ads.ClientInfo) (ads.View, error) {
			return ads.View{Scopes: []xds.Scope{xds.Shared}, Dialer: d}, nil
		}})
		d.w = newTestServer(t, ads.Options{}) // the listeners are published at another server
		w.server.SetReady()
		s := w.sotw()
		s.subscribe(lds, "A", "B")
		w.waitFor("both are asked for", d.has("lds A", "lds B"))
		s.unsubscribe(lds, "A")
		w.waitFor("one is", d.has("lds B"))
	})
}
