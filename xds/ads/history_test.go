package ads_test

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/cache/types"
	cachev3 "github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	serverv3 "github.com/envoyproxy/go-control-plane/pkg/server/v3"
	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// model holds the resources that the server should have.
type model map[xds.ID]*xds.Resource

// resources returns the resources that a client with these scopes sees, by name.
func (m model) resources(t xds.Type, scopes []xds.Scope) map[string]*xds.Resource {
	seen := map[string]*xds.Resource{}
	for _, scope := range slices.Backward(scopes) {
		for id, r := range m {
			if id.Type == t && id.Scope == scope {
				seen[id.Name] = r
			}
		}
	}
	return seen
}

func (m model) visible(t xds.Type, scopes []xds.Scope) map[string]string {
	versions := map[string]string{}
	for name, r := range m.resources(t, scopes) {
		versions[name] = r.Version
	}
	return versions
}

// After random changes and reconnects, a client must have the same resources as the model, and
// as a client of go-control-plane's server with the same history.
func TestClientsEndWithWhatTheTablesHold(t *testing.T) {
	histories := 60
	if testing.Short() {
		histories = 10
	}
	for seed := range histories {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runHistory(t, testseed.Rand(1, uint64(seed))) })
	}
}

func runHistory(t *testing.T, rnd *rand.Rand) {
	scopes := []xds.Scope{xds.NamespaceScope("prod"), xds.Shared}
	w := newTestServer(t, ads.Options{View: func(ads.ClientInfo) (ads.View, error) { return ads.View{Scopes: scopes}, nil }})
	w.server.SetReady()
	names := []string{"a", "b", "c", "d", "e", "f"}
	m := model{}
	reference, show := newReferenceServer(t)
	change := func() {
		var u xds.Update
		for range 1 + rnd.IntN(3) {
			id := xds.ID{Type: xds.Type(rnd.IntN(removableTypes)), Name: names[rnd.IntN(len(names))],
				Scope: []xds.Scope{scopes[0], scopes[1], xds.NamespaceScope("test")}[rnd.IntN(3)]}
			if slices.Contains(u.Remove, id) || slices.ContainsFunc(u.Set, func(r *xds.Resource) bool { return r.ID == id }) {
				continue
			}
			if rnd.IntN(3) == 0 {
				u.Remove = append(u.Remove, id)
				delete(m, id)
			} else {
				r := in(id.Scope, of(id.Type, id.Name, 1+rnd.IntN(4)))
				u.Set = append(u.Set, r)
				m[id] = r
			}
		}
		w.server.Publish(u)
		show(m, scopes)
	}
	type rawClient struct {
		of      *testServer
		delta   bool
		conn    *stream
		drained chan struct{}
	}
	open := func(f *rawClient, memory client.Memory) {
		f.conn = f.of.connect(client.Options{Delta: f.delta, Memory: memory})
		f.drained = make(chan struct{})
		go func(s *stream, done chan struct{}) {
			defer close(done)
			for range s.Responses() {
			}
		}(f.conn, f.drained)
		f.conn.subscribe(cds)
		f.conn.subscribe(lds)
		f.conn.subscribe(eds, names...)
		f.conn.subscribe(rds, names...)
		f.conn.subscribe(xds.Runtime, names...)
	}
	// Each server has one client of each kind, in the same order.
	ours := []*rawClient{{of: w, delta: true}, {of: w}}
	theirs := []*rawClient{{of: reference, delta: true}, {of: reference}}
	clients := append(ours[:2:2], theirs...)
	for range 5 {
		change()
	}
	for _, f := range clients {
		open(f, client.Memory{})
	}
	for range 40 {
		switch rnd.IntN(8) {
		case 0:
			i := rnd.IntN(len(ours))
			var memories [2]client.Memory
			for j, f := range []*rawClient{ours[i], theirs[i]} {
				f.conn.Close()
				<-f.drained
				memories[j] = f.conn.Memory()
			}
			change()
			open(ours[i], memories[0])
			open(theirs[i], memories[1])
		case 1:
			// Only delta clients unsubscribe, because a SotW server can miss an unsubscribe and resubscribe if a
			// response makes those requests stale. They also do so only against our server: go-control-plane does not
			// respond for a name that was removed in the meantime, although the client may have received the resource
			// in flight.
			n := names[rnd.IntN(len(names))]
			ours[0].conn.unsubscribe(eds, n)
			change()
			ours[0].conn.subscribe(eds, n)
		default:
			change()
		}
	}
	for _, f := range clients {
		for typ := range xds.Type(removableTypes) {
			want := m.visible(typ, scopes)
			rig.Eventually(t, 30*time.Second, func() error {
				got := map[string]string{}
				for n, r := range f.conn.Resources(typ) {
					got[n] = r.Version
					if !f.delta || f.of == reference {
						got[n] = resourceVersion(typ, n, r)
					}
				}
				if !f.delta && !typ.HasWildcard() {
					maps.DeleteFunc(got, func(n, _ string) bool { _, ok := want[n]; return !ok })
				}
				if !maps.Equal(got, want) {
					return fmt.Errorf("%s, delta %v, of go-control-plane %v: got %v, want %v",
						typ, f.delta, f.of == reference, got, want)
				}
				return nil
			})
		}
		f.conn.Close()
		<-f.drained
	}
}

// newReferenceServer starts a server of go-control-plane, and returns a function that publishes
// a model there. The testServer has no ads.Server.
func newReferenceServer(t *testing.T) (reference *testServer, show func(model, []xds.Scope)) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	snapshots := cachev3.NewSnapshotCache(false, cachev3.IDHash{}, nil)
	reference = &testServer{t: t, path: filepath.Join(t.TempDir(), "reference.sock"), ctx: ctx}
	l, err := net.Listen("unix", reference.path)
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer()
	discovery.RegisterAggregatedDiscoveryServiceServer(g, serverv3.NewServer(ctx, snapshots, nil))
	served := make(chan struct{})
	go func() { defer close(served); _ = g.Serve(l) }()
	if reference.conn, err = client.Dial(reference.path); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cancel(); _ = reference.conn.Close(); g.Stop(); <-served })
	version := 0
	return reference, func(m model, scopes []xds.Scope) {
		version++
		all := map[string][]types.Resource{}
		for typ := range xds.Type(removableTypes) {
			all[typ.URL()] = []types.Resource{}
			for _, r := range m.resources(typ, scopes) {
				body, err := r.Body.UnmarshalNew()
				if err != nil {
					t.Fatal(err)
				}
				all[typ.URL()] = append(all[typ.URL()], body)
			}
		}
		snapshot, err := cachev3.NewSnapshot(fmt.Sprint(version), all)
		if err == nil {
			err = snapshots.SetSnapshot(ctx, "prod/a-1", snapshot)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// resourceVersion identifies a resource's version by its bytes, because SotW has no per-resource versions and the
// reference server uses different ones.
func resourceVersion(typ xds.Type, name string, r client.Resource) string {
	for rev := 1; rev <= 4; rev++ {
		if c := of(typ, name, rev); string(c.Body.GetValue()) == string(r.Body.GetValue()) {
			return c.Version
		}
	}
	return "unknown content"
}

var streamsFor = flag.Duration("streams", 5*time.Second, "how long TestManyConcurrentStreamsLeakNothing goes on")

// 110 concurrent streams subscribe, reject, leave and reconnect at random. With "go test -race
// ./xds/ads -run ManyConcurrent -args -streams 60s" the test runs for a minute.
func TestManyConcurrentStreamsLeakNothing(t *testing.T) {
	length := *streamsFor
	if testing.Short() {
		length = time.Second
	}
	goroutines := runtime.NumGoroutine()
	w := newTestServer(t, ads.Options{HoldLimit: time.Hour})
	ctx, cancel := context.WithTimeout(context.Background(), length+patience)
	defer cancel()
	w.ctx = ctx
	w.server.SetReady()
	names := numberedNames(200)
	stop := time.After(length)
	over := make(chan struct{})
	go func() { <-stop; close(over) }()
	running := func() bool {
		select {
		case <-over:
			return false
		default:
			return true
		}
	}
	conns := make([]*grpc.ClientConn, 10)
	for i := range conns {
		c, err := client.Dial(w.path)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		conns[i] = c
	}
	ended := make(chan error, 110)
	for i := range 110 {
		go func() {
			rnd := testseed.Rand(2, uint64(i))
			for running() {
				if err := runClient(w, fmt.Sprintf("prod/x-%d", i), conns[i%len(conns)], rnd, i%2 == 0, names, running); err != nil {
					ended <- err
					return
				}
			}
			ended <- nil
		}()
	}
	rnd := testseed.Rand(3, 0)
	for running() {
		typ, n := xds.Type(rnd.IntN(removableTypes)), names[rnd.IntN(len(names))]
		if rnd.IntN(4) == 0 {
			w.remove(of(typ, n, 1))
		} else {
			w.set(of(typ, n, 1+rnd.IntN(1000)))
		}
		// istio#10126: the status was read during changes.
		w.server.Clients()
		if _, ok := w.server.Inventories(func(n *corev3.Node) bool { return n.GetId() == "prod/x-7" }, 1<<20); !ok {
			t.Fatal("one client has a million resources")
		}
	}
	for range 110 {
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
	}
	w.waitFor("all streams are gone", func() bool { return w.server.NumStreams() == 0 })
	for _, c := range conns {
		_ = c.Close()
	}
	// The listener and the test's own connection account for a few goroutines.
	w.waitFor("their goroutines are gone", func() bool { return runtime.NumGoroutine() <= goroutines+8 })
}

// runClient opens a stream, sends random requests, rejects some responses and disconnects abruptly.
func runClient(w *testServer, id string, conn *grpc.ClientConn, rnd *rand.Rand, delta bool, names []string, running func() bool) error {
	refuse := rnd.IntN(5)
	n := 0
	s, err := client.Open(w.ctx, conn, client.Options{Delta: delta, Node: &corev3.Node{Id: id},
		Reply: func(client.Response) client.Reply {
			if n++; n%5 == refuse {
				return client.Reply{Nack: "at random"}
			}
			return client.Reply{}
		}})
	if err != nil {
		return err
	}
	defer s.Close()
	if err := s.Subscribe(cds); err != nil {
		return err
	}
	for range 20 {
		if !running() {
			return nil
		}
		typ := xds.Type(rnd.IntN(removableTypes))
		some := names[rnd.IntN(100):][:rnd.IntN(100)]
		if rnd.IntN(3) == 0 {
			err = s.ChangeSubscription(typ, nil, some)
		} else {
			err = s.Subscribe(typ, some...)
		}
		if err != nil {
			return err
		}
		for range rnd.IntN(10) {
			select {
			case r, ok := <-s.Responses():
				if !ok {
					return s.Err()
				}
				seen := map[string]bool{}
				for _, name := range append(r.Names(), r.Removed...) {
					if seen[name] {
						return fmt.Errorf("%q twice in one response", name)
					}
					seen[name] = true
				}
			case <-time.After(time.Millisecond):
			}
		}
	}
	return nil
}

// removableTypes is the number of types before secrets, which the server never removes.
const removableTypes = int(xds.Secret)
