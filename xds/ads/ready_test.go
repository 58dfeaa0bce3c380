package ads_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// memoryOf returns the memory of a client that has the resources.
func memoryOf(version string, rs ...*xds.Resource) client.Memory {
	var m client.Memory
	for _, r := range rs {
		if m.Resources[r.Type] == nil {
			m.Resources[r.Type] = map[string]client.Resource{}
		}
		m.Resources[r.Type][r.Name] = client.Resource{Name: r.Name, Version: r.Version, Body: r.Body}
		m.Versions[r.Type] = version
	}
	return m
}

func TestRequestsWaitUntilTheServerIsReady(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, delta := range []bool{true, false} {
			w := newTestServer(t, ads.Options{})
			w.set(cluster("A", 1))
			s := w.connect(client.Options{Delta: delta})
			s.subscribe(cds)
			w.waitFor("the request has come", func() bool { return len(w.server.Clients()) == 1 })
			w.set(cluster("B", 1))
			select {
			case r := <-s.Responses():
				t.Fatalf("answered before SetReady: %v", r.Names())
			default:
			}
			if sent := w.server.Clients()[0].Types["cds"].Sent; sent != "" {
				t.Fatalf("sent %q before SetReady", sent)
			}
			w.server.SetReady()
			s.expect(cds, "A", "B")
		}
	})
}

// While the agent starts, resources change several times until they are complete.
func TestNothingIsSentIfTheResourceBecomesWhatTheClientHas(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newTestServer(t, ads.Options{})
		w.set(route("A", 1), route("B", 1))
		s := w.connect(client.Options{Delta: true, Memory: memoryOf("v", route("A", 3), route("B", 3), route("C", 3))})
		s.subscribe(rds, "A", "B", "C")
		w.waitFor("the request has come", func() bool { return len(w.server.Clients()) == 1 })
		w.set(route("A", 2), route("B", 3), route("C", 2))
		w.set(route("A", 3), route("B", 2), route("C", 3))
		w.server.SetReady()
		s.expect(rds, "B")
		s.expectNothing()
		w.set(route("B", 3)) // a sent version replaces the one from the earlier stream
		s.expect(rds, "B")
	})
}

func TestStreamsEndAfterTheHoldLimitIfTheServerIsNotReady(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newTestServer(t, ads.Options{HoldLimit: 20 * time.Millisecond})
		s := w.connect(client.Options{Delta: delta})
		s.subscribe(cds)
		err := s.endError()
		if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "the agent is still starting") {
			t.Fatalf("got %v", err)
		}
	}
}

func TestUnknownScopeIsAnswered(t *testing.T) {
	w := newTestServer(t, ads.Options{View: func(in ads.ClientInfo) (ads.View, error) {
		n := in.Node
		if n.GetId() == "" {
			return ads.View{}, errors.New("node.id is empty; set it to <namespace>/<pod>")
		}
		return ads.View{Scopes: []xds.Scope{"ns/new"}}, nil
	}})
	w.server.SetReady()
	s := w.delta()
	s.subscribe(cds)
	s.expect(cds)
	bad := w.connect(client.Options{Delta: true, Node: &corev3.Node{}})
	bad.subscribe(cds)
	if err := bad.endError(); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "node.id is empty") {
		t.Fatalf("got %v", err)
	}
}

func TestDeltaReconnectWithCurrentVersionsGetsNoBody(t *testing.T) {
	w := newReadyServer(t)
	var have []*xds.Resource
	var names []string
	for _, n := range numberedNames(10_000) {
		have = append(have, cluster(n, 1), cla(n, 1))
		names = append(names, n)
	}
	w.set(have...)
	s := w.connect(client.Options{Delta: true, Memory: memoryOf("", have...)})
	s.subscribe(cds)
	s.expect(cds)
	s.subscribe(eds, names...)
	s.expectNothing()
	// The client is shown as up to date.
	if got := w.server.Clients()[0].Types["eds"]; got.Sent == "" || got.Acked != got.Sent {
		t.Errorf("sent %q, accepted %q", got.Sent, got.Acked)
	}
}

// The versions are those that the client accepted from another agent.
func TestReconnectShowsTheAcceptedVersions(t *testing.T) {
	before, after := []*xds.Resource{cluster("A", 1), cluster("B", 1)}, []*xds.Resource{cluster("A", 2), cluster("B", 1)}
	for _, delta := range []bool{true, false} {
		t.Run(fmt.Sprint("delta ", delta), func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				first := newReadyServer(t, before...)
				s := first.connect(client.Options{Delta: delta})
				s.subscribe(cds)
				version := s.next().Version
				s.expectNothing()

				var errs atomic.Value
				w := newTestServer(t, ads.Options{Refused: func(r ads.Refusal) { errs.Store(r.Accepted) }})
				w.set(after...)
				s = w.connect(client.Options{Delta: delta, Memory: memoryOf(version, before...), Reply: func(client.Response) client.Reply {
					return client.Reply{Nack: "A is bad"}
				}})
				s.subscribe(cds)
				acked := func() bool { c := w.server.Clients(); return len(c) == 1 && c[0].Types["cds"].Acked == version }
				w.waitFor("the client is shown with its version", acked)
				w.server.SetReady()
				s.next()
				w.waitFor("it refuses", func() bool { return errs.Load() != nil })
				if got := errs.Load(); got != version || !acked() {
					t.Errorf("a client that refuses goes on with %q, want %q", got, version)
				}
				all, _ := w.server.Inventories(func(*corev3.Node) bool { return true }, 10)
				want := before[0].Version
				if !delta {
					want = "" // a SotW client sends one version for all resources
				}
				if a := all[0].Items[0]; a.Name != "A" || a.Accepted != want {
					t.Errorf("it has %s in version %q, want %q", a.Name, a.Accepted, want)
				}
			})
		})
	}
}

func TestDeltaReconnectGetsChangesAndRemovals(t *testing.T) {
	w := newReadyServer(t, cluster("same", 1), cluster("new", 1), cluster("other", 2), cla("same", 1), cla("other", 2))
	s := w.connect(client.Options{Delta: true, Memory: memoryOf("",
		cluster("same", 1), cluster("other", 1), cluster("gone", 1), cla("same", 1), cla("other", 1), cla("gone", 1))})
	s.subscribe(cds)
	s.expect(cds, "new", "other", "-gone")
	s.subscribe(eds, "same", "other", "gone")
	s.expect(eds, "other", "-gone")
	s.expectNothing()
}

// envoy#22418: the client sends the version of a CLA although its cluster is new.
func TestDeltaReconnectGetsTheCLAOfAClusterThatIsSent(t *testing.T) {
	w := newReadyServer(t, cluster("A", 2), cla("A", 1), cluster("B", 1), cla("B", 1))
	s := w.connect(client.Options{Delta: true, Memory: memoryOf("", cluster("A", 1), cluster("B", 1), cla("A", 1), cla("B", 1))})
	s.subscribe(cds)
	s.expect(cds, "A")
	s.subscribe(eds, "A", "B")
	s.expect(eds, "A")
	s.expectNothing()
}

func TestDeltaClientKeepsResourcesUntilTheyAreKnownNotToExist(t *testing.T) {
	for _, ev := range []xds.Completeness{xds.Pending, xds.Failed} {
		w := newTestServer(t, ads.Options{})
		w.setCompleteness(xds.Shared, ev)
		w.server.SetReady()
		w.set(cluster("known", 1))
		s := w.connect(client.Options{Delta: true, Memory: memoryOf("",
			cluster("known", 1), cluster("late", 1), cluster("changed", 1), cluster("gone", 1), cla("late", 1), cla("gone", 1))})
		s.subscribe(cds)
		s.expect(cds)
		s.subscribe(eds, "late", "gone", "never")
		s.expect(eds, "-never") // the client does not have it
		s.expectNothing()
		w.set(cluster("late", 1), cla("late", 1)) // published again without a change
		s.expectNothing()
		w.set(cluster("changed", 2))
		s.expect(cds, "changed")
		w.remove(cluster("late", 1)) // removed by this process
		s.expect(cds, "-late")
		w.setCompleteness(xds.Shared, xds.Complete)
		s.expect(cds, "-gone")
		s.expect(eds, "-gone")
		s.expectNothing()
	}
}

func TestResourceThatThisProcessRemovedIsRemovedAfterAReconnect(t *testing.T) {
	w := newReadyServer(t, cluster("A", 1))
	w.setCompleteness(xds.Shared, xds.Failed)
	w.remove(cluster("A", 1))
	s := w.connect(client.Options{Delta: true, Memory: memoryOf("", cluster("A", 1), cluster("B", 1))})
	s.subscribe(cds)
	s.expect(cds, "-A")
	s.expectNothing()
}

// heldStreams returns the number of clients that have requested the type and received no response.
func (w *testServer) heldStreams(typ xds.Type) int {
	n := 0
	for _, c := range w.server.Clients() {
		if t, asked := c.Types[typ.String()]; asked && t.Sent == "" {
			n++
		}
	}
	return n
}

func TestSotWClientWithAVersionWaitsForCompleteness(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, typ := range []xds.Type{cds, eds, lds, rds} {
			w := newTestServer(t, ads.Options{})
			w.setCompleteness(xds.Shared, xds.Pending)
			w.server.SetReady()
			w.set(of(typ, "A", 1))
			holder := w.connect(client.Options{Memory: memoryOf("v1", of(typ, "A", 1), of(typ, "B", 1))})
			holder.subscribe(typ, "A", "B")
			w.waitFor("the holder has asked", func() bool { return w.heldStreams(typ) == 1 })
			fresh := w.sotw()
			fresh.subscribe(typ, "A", "B")
			fresh.expect(typ, "A")
			if w.heldStreams(typ) != 1 {
				t.Fatalf("%s: the client was answered before the resources were complete", typ)
			}
			w.setCompleteness(xds.Shared, xds.Failed)
			holder.expect(typ, "A")
		}
	})
}

func TestSotWClientIsAnsweredIfNothingCanBeMissing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, typ := range []xds.Type{cds, eds, lds, rds} {
			w := newTestServer(t, ads.Options{})
			w.setCompleteness(xds.Shared, xds.Pending)
			w.server.SetReady()
			w.set(of(typ, "A", 1))
			holder := w.connect(client.Options{Memory: memoryOf("v1", of(typ, "A", 1), of(typ, "B", 1))})
			holder.subscribe(typ, "A", "B")
			w.waitFor("the holder has asked", func() bool { return w.heldStreams(typ) == 1 })
			w.set(of(typ, "B", 1))
			holder.expect(typ, "A", "B")
		}
	})
}

func TestSotWClientWithTheSameResourcesNeedNotWait(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newReadyServer(t, cluster("A", 1), cla("A", 1))
		first := w.sotw()
		first.subscribe(cds)
		first.expect(cds, "A")
		first.subscribe(eds, "A")
		first.expect(eds, "A")
		w.setCompleteness(xds.Shared, xds.Pending)
		same := w.connect(client.Options{Memory: first.Memory()})
		same.subscribe(cds)
		same.subscribe(eds, "A")
		same.expect(eds, "A")
		same.expectNothing()
		// Equal clusters do not mean that a missing CLA does not exist.
		more := w.connect(client.Options{Memory: first.Memory()})
		more.subscribe(cds)
		more.subscribe(eds, "A", "B")
		w.waitFor("the client has asked", func() bool { return w.heldStreams(eds) == 1 })
		w.setCompleteness(xds.Shared, xds.Complete)
		more.expect(eds, "A")
	})
}

func TestSotWClientThatWaitsTooLongIsClosed(t *testing.T) {
	w := newTestServer(t, ads.Options{HoldLimit: 20 * time.Millisecond})
	w.setCompleteness(xds.Shared, xds.Pending)
	w.server.SetReady()
	s := w.connect(client.Options{Memory: memoryOf("v1", cluster("A", 1))})
	s.subscribe(cds)
	err := s.endError()
	if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "could remove resources that this client uses") {
		t.Fatalf("got %v", err)
	}
}

func TestSotWReconnectWithEqualVersion(t *testing.T) {
	content := []*xds.Resource{cluster("A", 1), cluster("B", 1), cla("A", 1)}
	first := newReadyServer(t, content...).sotw()
	first.subscribe(cds)
	first.expect(cds, "A", "B")
	first.subscribe(eds, "A")
	first.expect(eds, "A")
	memory := first.Memory()

	// Another process publishes equal resources in another order.
	w := newReadyServer(t, content[2], content[1])
	w.set(content[0])
	s := w.connect(client.Options{Memory: memory})
	s.subscribe(cds)
	s.subscribe(eds, "A")
	s.expect(eds, "A") // a request with names gets a response again; a wildcard does not
	s.expectNothing()
	w.set(cluster("B", 2))
	s.expect(cds, "A", "B")

	named := w.connect(client.Options{Memory: memory})
	named.subscribe(cds, "A", "X")
	named.expect(cds, "A")
	absent := w.connect(client.Options{Memory: memory})
	absent.subscribe(cds, "X")
	absent.expect(cds)
}

func TestTypesInAnyOrderAreServed(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newReadyServer(t, cluster("A", 1), cla("A", 1), listener("L", 1), route("R", 1))
		s := w.connect(client.Options{Delta: delta})
		s.subscribe(rds, "R")
		s.expect(rds, "R")
		s.subscribe(eds, "A")
		s.expect(eds, "A")
		s.subscribe(lds)
		s.expect(lds, "L")
		w.set(cluster("A", 2), cla("A", 2)) // no client has requested clusters
		s.expect(eds, "A")
		s.expectNothing()
	}
}

func TestShutdownRefusesNewStreamsAndEndsRunningOnes(t *testing.T) {
	w := newReadyServer(t)
	running := []*stream{w.delta(), w.sotw(), w.delta()}
	for _, s := range running {
		s.subscribe(cds)
		s.expect(cds)
	}
	ctx, cancel := context.WithTimeout(w.ctx, patience)
	defer cancel()
	if err := w.server.Shutdown(ctx, 20*time.Millisecond); err != nil {
		t.Fatal(err)
	}
	for _, s := range append(running, w.delta()) {
		if err := s.endError(); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "the agent is shutting down") {
			t.Fatalf("got %v", err)
		}
	}
	if n := len(w.server.Clients()); n != 0 {
		t.Fatalf("%d clients left", n)
	}
}

func TestCloseStreamsEndsOpenStreamsAndServesNewOnes(t *testing.T) {
	w := newReadyServer(t)
	for range 2 {
		running := []*stream{w.delta(), w.sotw(), w.delta()}
		for _, s := range running {
			s.subscribe(cds)
			s.expect(cds)
		}
		ctx, cancel := context.WithTimeout(w.ctx, patience)
		if err := w.server.CloseStreams(ctx, 20*time.Millisecond); err != nil {
			t.Fatal(err)
		}
		cancel()
		for _, s := range running {
			if err := s.endError(); status.Code(err) != codes.Unavailable {
				t.Fatalf("got %v", err)
			}
		}
	}
	s := w.delta()
	s.subscribe(cds)
	s.expect(cds)
	ctx, cancel := context.WithTimeout(w.ctx, patience)
	defer cancel()
	if err := w.server.Shutdown(ctx, 20*time.Millisecond); err != nil {
		t.Fatal(err)
	}
	if err := s.endError(); status.Code(err) != codes.Unavailable {
		t.Fatalf("got %v", err)
	}
}
