package ads_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// rejectingClient rejects every response that contains a bad resource, without accepting any part of it.
type rejectingClient struct {
	mu    sync.Mutex
	named bool // the error names the bad resources
	bad   []*xds.Resource
	nacks int
}

func rejecting(named bool, bad ...*xds.Resource) *rejectingClient {
	return &rejectingClient{named: named, bad: bad}
}

func (p *rejectingClient) set(bad ...*xds.Resource) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bad = bad
}

func (p *rejectingClient) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.nacks
}

func (p *rejectingClient) reply(r client.Response) client.Reply {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, res := range r.Resources {
		for _, b := range p.bad {
			if b.Type == r.Type && b.Name == res.Name && bytes.Equal(b.Body.GetValue(), res.Body.GetValue()) {
				p.nacks++
				if p.named {
					return client.Reply{Nack: fmt.Sprintf("Error adding/updating cluster(s) %s: no such thing", b.Name)}
				}
				return client.Reply{Nack: "something is wrong"}
			}
		}
	}
	return client.Reply{}
}

func newServerWithTrial(t *testing.T, trial time.Duration, resources ...*xds.Resource) *testServer {
	w := newTestServer(t, ads.Options{Trial: trial})
	w.server.SetReady()
	w.set(resources...)
	return w
}

// readUntil receives responses until the client's resources satisfy ok.
func (s *stream) readUntil(what string, ok func() bool) {
	s.w.t.Helper()
	stop := make(chan struct{})
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-s.Responses():
			case <-stop:
				return
			}
		}
	}()
	defer func() { close(stop); <-done }()
	s.w.waitFor(what, ok)
}

func (s *stream) has(t xds.Type, rs ...*xds.Resource) bool {
	have := s.Memory().Resources[t]
	if len(have) != len(rs) {
		return false
	}
	for _, r := range rs {
		if h, ok := have[r.Name]; !ok || !bytes.Equal(h.Body.GetValue(), r.Body.GetValue()) {
			return false
		}
	}
	return true
}

func (w *testServer) types(t xds.Type) ads.TypeStatus {
	w.t.Helper()
	clients := w.server.Clients()
	if len(clients) == 0 {
		return ads.TypeStatus{}
	}
	return clients[len(clients)-1].Types[t.String()]
}

func TestRefusedClusterIsWithheldAndEverythingElseMovesOn(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, delta := range []bool{true, false} {
			w := newServerWithTrial(t, time.Hour, cluster("A", 1), cluster("B", 1))
			p := rejecting(true, cluster("A", 2))
			s := w.connect(client.Options{Delta: delta, Reply: p.reply})
			s.subscribe(cds)
			good := s.expect(cds, "A", "B")
			w.set(cluster("A", 2))
			if delta {
				s.expect(cds, "A")
			} else {
				s.expect(cds, "A", "B")
			}
			w.waitFor("A is withheld", func() bool { return len(w.types(cds).Withheld) == 1 })
			status := w.types(cds)
			if h := status.Withheld[0]; h.Name != "A" || h.Version != cluster("A", 2).Version || !strings.Contains(h.Error, "no such thing") {
				t.Fatalf("withheld %+v", h)
			}
			if status.Acked != good.Version || status.Nack == nil {
				t.Fatalf("status %+v, last accepted %s", status, good.Version)
			}
			for rev := 2; rev < 10; rev++ {
				w.set(cluster("B", rev))
				s.next()
				if !delta {
					// A SotW response without the resource would remove it.
					if r := s.Memory().Resources[cds]["A"]; !bytes.Equal(r.Body.GetValue(), cluster("A", 1).Body.GetValue()) {
						t.Fatal("the last accepted content left the set")
					}
				}
			}
			w.waitFor("B is accepted", func() bool { return s.has(cds, cluster("A", 1), cluster("B", 9)) })
			if n := p.count(); n != 1 {
				t.Fatalf("%d refusals", n)
			}
			if w.types(cds).Nack == nil {
				t.Fatal("the refusal is not shown any more")
			}
			w.set(cluster("A", 3))
			s.next()
			w.waitFor("the fix is accepted", func() bool {
				st := w.types(cds)
				return s.has(cds, cluster("A", 3), cluster("B", 9)) && st.Nack == nil && st.Withheld == nil && st.Acked == st.Sent
			})
			s.expectNothing()
		}
	})
}

func TestNewClusterThatIsRefusedIsLeftOutOfLaterSets(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, delta := range []bool{true, false} {
			w := newServerWithTrial(t, time.Hour, cluster("A", 1))
			p := rejecting(true, cluster("B", 1))
			s := w.connect(client.Options{Delta: delta, Reply: p.reply})
			s.subscribe(cds)
			s.expect(cds, "A")
			w.set(cluster("B", 1))
			s.next()
			w.waitFor("B is withheld", func() bool { return len(w.types(cds).Withheld) == 1 })
			w.set(cluster("C", 1))
			s.next()
			w.waitFor("C is accepted", func() bool { return s.has(cds, cluster("A", 1), cluster("C", 1)) })
			w.remove(cluster("B", 1))
			w.waitFor("nothing is withheld", func() bool { st := w.types(cds); return st.Withheld == nil && st.Nack == nil })
			s.readUntil("A and C are left", func() bool { return s.has(cds, cluster("A", 1), cluster("C", 1)) })
			if n := p.count(); n != 1 {
				t.Fatalf("%d refusals", n)
			}
		}
	})
}

// An error that names no resource leaves suspects, which are bisected until only the bad ones are withheld.
func TestSuspectsAreHalvedUntilTheBadOnesAreFound(t *testing.T) {
	for _, typ := range []xds.Type{cds, eds, lds, rds} {
		for _, delta := range []bool{true, false} {
			t.Run(fmt.Sprint(typ, delta), func(t *testing.T) {
				bubble.Run(t, func(t *testing.T) {
					w := newServerWithTrial(t, 10*time.Millisecond)
					names := numberedNames(50)
					var good []*xds.Resource
					bad := []*xds.Resource{of(typ, names[7], 1), of(typ, names[31], 1)}
					for i, n := range names {
						r := of(typ, n, 1)
						w.set(r)
						if i != 7 && i != 31 {
							good = append(good, r)
						}
					}
					p := rejecting(false, bad...)
					s := w.connect(client.Options{Delta: delta, Reply: p.reply})
					if typ.HasWildcard() {
						s.subscribe(typ)
					} else {
						s.subscribe(typ, names...)
					}
					s.readUntil("all good ones arrive", func() bool {
						return s.has(typ, good...) && len(w.types(typ).Withheld) == 2 && w.types(typ).Suspects == 0
					})
					if n := p.count(); n > 30 {
						t.Fatalf("%d refusals to find 2 of 50", n)
					}
					p.set()
					w.set(of(typ, names[7], 2), of(typ, names[31], 2))
					s.readUntil("the fix arrives", func() bool {
						return s.has(typ, append(slices.Clone(good), of(typ, names[7], 2), of(typ, names[31], 2))...) && w.types(typ).Nack == nil
					})
				})
			})
		}
	}
}

// cilium#2991, #3405, #8149: an agent sent a rejected resource again in a busy loop.
func TestClientThatRejectsEverythingGetsFewerAndFewerResponses(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newServerWithTrial(t, time.Hour)
		for _, n := range numberedNames(100) {
			w.set(cluster(n, 1))
		}
		var nacks atomic.Int32
		s := w.connect(client.Options{Delta: delta, Reply: func(r client.Response) client.Reply {
			if r.Type == rds {
				return client.Reply{}
			}
			nacks.Add(1)
			return client.Reply{Nack: "no"}
		}})
		s.subscribe(cds)
		s.next()
		s.expectNothing()
		for i := range 10 {
			w.set(cluster("X", i))
			s.next()
			s.expectNothing()
		}
		if n := nacks.Load(); n != 11 {
			t.Fatalf("%d refusals of 11 contents", n)
		}
	}
}

func TestChangeGoesOutAtOnceWhileOthersAreSuspect(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newServerWithTrial(t, time.Hour, cla("A", 1), cla("B", 1), cla("C", 1))
		p := rejecting(false, cla("A", 1))
		s := w.connect(client.Options{Delta: true, Reply: p.reply})
		s.subscribe(eds, "A", "B", "C")
		s.expect(eds, "A", "B", "C")
		w.waitFor("all are suspect", func() bool { return w.types(eds).Suspects == 3 })
		s.expectNothing()
		w.set(cla("B", 2))
		s.expect(eds, "B")
		s.expect(eds, "A") // then the first group of suspects
		w.waitFor("A is found", func() bool { return len(w.types(eds).Withheld) == 1 })
		w.set(cla("B", 3))
		s.expect(eds, "B")
		s.expect(eds, "C")
		s.expectNothing()
	})
}

func TestRefusalIsRememberedOverReconnects(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, delta := range []bool{true, false} {
			w := newServerWithTrial(t, time.Hour, cluster("A", 1), cluster("B", 1))
			p := rejecting(true, cluster("A", 2))
			opts := client.Options{Delta: delta, Reply: p.reply}
			s := w.connect(opts)
			s.subscribe(cds)
			s.expect(cds, "A", "B")
			w.set(cluster("A", 2))
			s.next()
			w.waitFor("A is withheld", func() bool { return len(w.types(cds).Withheld) == 1 })
			opts.Memory = s.Memory()
			s.Close()
			w.waitFor("the stream is gone", func() bool { return len(w.server.Clients()) == 0 })

			s = w.connect(opts)
			s.subscribe(cds)
			if delta {
				s.expect(cds)
			} else {
				s.expectNothing() // the client is up to date
			}
			if st := w.types(cds); len(st.Withheld) != 1 || st.Nack == nil {
				t.Fatalf("not remembered: %+v", st)
			}
			w.set(cluster("B", 2))
			s.next()
			w.waitFor("B moves on", func() bool { return s.has(cds, cluster("A", 1), cluster("B", 2)) })
			if n := p.count(); n != 1 {
				t.Fatalf("delta %v: %d refusals %+v", delta, n, w.server.Clients())
			}
			// Another client accepts the resource and gets it.
			other := w.connect(client.Options{Delta: delta, Node: &corev3.Node{Id: "prod/b-1"}})
			other.subscribe(cds)
			other.expect(cds, "A", "B")
			if !other.has(cds, cluster("A", 2), cluster("B", 2)) {
				t.Fatal("the refusal of one client changed what another gets")
			}
			w.set(cluster("A", 3))
			s.readUntil("the fix arrives", func() bool { return s.has(cds, cluster("A", 3), cluster("B", 2)) })
			s.Close()
		}
	})
}

// A different binary may be using the same node.id by now.
func TestRememberedRefusalIsTriedOnceOnANewStream(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newServerWithTrial(t, 50*time.Millisecond, cluster("A", 1))
		p := rejecting(true, cluster("A", 1))
		s := w.connect(client.Options{Delta: true, Reply: p.reply})
		s.subscribe(cds)
		s.expect(cds, "A")
		w.waitFor("A is withheld", func() bool { return len(w.types(cds).Withheld) == 1 })
		s.Close()
		w.waitFor("the stream is gone", func() bool { return len(w.server.Clients()) == 0 })
		s = w.delta()
		s.subscribe(cds)
		s.expect(cds)
		s.expect(cds, "A")
		w.waitFor("accepted", func() bool { st := w.types(cds); return st.Nack == nil && st.Withheld == nil })
		s.Close()
		w.waitFor("the stream is gone", func() bool { return len(w.server.Clients()) == 0 })
		s = w.delta()
		s.subscribe(cds)
		s.expect(cds, "A") // the rejection is forgotten
	})
}

// The client keeps the versions that it had accepted, and gets all good changes.
func TestRestartWhileRefusedLosesNothing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, delta := range []bool{true, false} {
			p := rejecting(true, cluster("A", 2))
			memory := memoryOf("the version of another process", cluster("A", 1), cluster("B", 1))
			w := newServerWithTrial(t, time.Hour, cluster("A", 2), cluster("B", 2), cluster("C", 1))
			// Like Envoy, the client accepts the good part of a rejected response.
			a1 := cluster("A", 1)
			s := w.connect(client.Options{Delta: delta, Memory: memory, Reply: p.reply})
			s.subscribe(cds)
			first := s.next()
			w.waitFor("A is withheld", func() bool { return len(w.types(cds).Withheld) == 1 })
			w.set(cluster("D", 1))
			for range 2 {
				r := s.next()
				if slices.Contains(r.Removed, "A") || !delta && !slices.Contains(r.Names(), "A") {
					t.Fatalf("A left: %q, %q", r.Names(), r.Removed)
				}
				if !delta {
					break // rejected again because of A, but the client has accepted D
				}
			}
			if !slices.Contains(first.Names(), "A") {
				t.Fatalf("first answer %q", first.Names())
			}
			if delta {
				w.waitFor("the others arrived", func() bool { return s.has(cds, a1, cluster("B", 2), cluster("C", 1), cluster("D", 1)) })
			}
			w.set(cluster("A", 3))
			s.readUntil("the fix arrives", func() bool {
				return s.has(cds, cluster("A", 3), cluster("B", 2), cluster("C", 1), cluster("D", 1)) && w.types(cds).Nack == nil
			})
			s.Close()
		}
	})
}

// The bad resource stays in the full set, since no accepted version is known, and so each trial
// of suspects is rejected. After the fix the client accepts the full set.
func TestRefusalEndsWithTheFixThoughSuspectsWereTriedBefore(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newServerWithTrial(t, time.Millisecond, cluster("A", 2), cluster("B", 2), cluster("C", 1))
		memory := memoryOf("the version of another process", cluster("A", 1), cluster("B", 1))
		s := w.connect(client.Options{Memory: memory, Reply: rejecting(true, cluster("A", 2)).reply})
		s.subscribe(cds)
		s.readUntil("the suspects are tried", func() bool {
			st := w.types(cds)
			return len(st.Withheld) == 1 && st.Suspects == 0
		})
		w.set(cluster("A", 3))
		s.readUntil("the fix arrives", func() bool {
			return s.has(cds, cluster("A", 3), cluster("B", 2), cluster("C", 1)) && w.types(cds).Nack == nil
		})
		if st := w.types(cds); len(st.Withheld)+st.Suspects != 0 {
			t.Errorf("withheld: %+v", st)
		}
	})
}

func TestNumberOfRememberedRejectionsIsBounded(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newServerWithTrial(t, time.Hour)
		for _, n := range numberedNames(100) {
			w.set(cla(n, 1))
		}
		for i := range 600 {
			s := w.connect(client.Options{Delta: true, Node: &corev3.Node{Id: fmt.Sprint("prod/", i)}, Reply: func(client.Response) client.Reply {
				return client.Reply{Nack: strings.Repeat("prod/pkg.S00001 ", 10_000)}
			}})
			s.subscribe(eds, numberedNames(100)[1])
			s.next()
			w.waitFor("refused", func() bool { st := w.types(eds); return len(st.Withheld) == 1 })
			if e := w.types(eds).Withheld[0].Error; len(e) > 5000 {
				t.Fatalf("a text of %d bytes is kept", len(e))
			}
			s.Close()
			w.waitFor("gone", func() bool { return len(w.server.Clients()) == 0 })
		}
		// The first rejection is forgotten, the last one is not.
		for id, want := range map[string]int{"prod/599": 1, "prod/0": 0} {
			s := w.connect(client.Options{Delta: true, Node: &corev3.Node{Id: id}})
			s.subscribe(eds, numberedNames(100)[1])
			s.subscribe(rds, "R")
			s.readUntil("answered", func() bool { return len(w.types(rds).Sent) > 0 })
			if got := len(w.types(eds).Withheld); got != want {
				t.Fatalf("%s: %d withheld", id, got)
			}
			s.Close()
			w.waitFor("gone", func() bool { return len(w.server.Clients()) == 0 })
		}
	})
}

// The resource changed while the client was disconnected.
func TestRefusalEndsWithItsContentWhileTheClientIsAway(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, delta := range []bool{true, false} {
			w := newServerWithTrial(t, time.Hour, cluster("A", 1))
			s := w.connect(client.Options{Delta: delta, Reply: rejecting(true, cluster("A", 1)).reply})
			s.subscribe(cds)
			s.expect(cds, "A")
			w.waitFor("A is withheld", func() bool { return len(w.types(cds).Withheld) == 1 })
			s.Close()
			w.waitFor("the stream is gone", func() bool { return len(w.server.Clients()) == 0 })
			w.set(cluster("A", 2))
			s = w.connect(client.Options{Delta: delta})
			s.subscribe(cds)
			s.expect(cds, "A")
			if st := w.types(cds); st.Withheld != nil || st.Nack != nil {
				t.Errorf("delta %v: the refusal of what is gone is shown: %+v", delta, st)
			}
			s.Close()
		}
	})
}

// Only the latest rejections of a client are remembered. The other resources are sent and
// rejected again.
func TestRememberedRejectionsOfOneClientAreBounded(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const refused, kept = 40, 32
		w := newServerWithTrial(t, time.Hour)
		names := numberedNames(refused)
		for _, n := range names {
			w.set(cla(n, 1))
		}
		s := w.connect(client.Options{Delta: true, Reply: func(r client.Response) client.Reply {
			return client.Reply{Nack: "bad: " + strings.Join(r.Names(), ", ")}
		}})
		for i, n := range names {
			s.subscribe(eds, n)
			s.expect(eds, n)
			w.waitFor("refused", func() bool { return len(w.types(eds).Withheld) == i+1 })
		}
		s.Close()
		w.waitFor("the stream is gone", func() bool { return len(w.server.Clients()) == 0 })
		s = w.delta()
		if err := s.Send(eds, &discovery.DeltaDiscoveryRequest{ResourceNamesSubscribe: names}); err != nil {
			t.Fatal(err)
		}
		s.expect(eds, names[:refused-kept]...)
		if got := len(w.types(eds).Withheld); got != kept {
			t.Errorf("%d are remembered, want %d", got, kept)
		}
	})
}

func TestWithheldResourcesAreAMetric(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		reg := prometheus.NewRegistry()
		w := newTestServer(t, ads.Options{Registerer: reg, Trial: time.Hour})
		w.server.SetReady()
		w.set(cluster("A", 1))
		s := w.connect(client.Options{Delta: true, Reply: rejecting(true, cluster("A", 1)).reply})
		s.subscribe(cds)
		s.expect(cds, "A")
		w.waitFor("counted", func() bool { return metric(t, reg, "fingerpost_ads_withheld_resources", "cds") == 1 })
		s.Close()
		w.waitFor("gone with its client", func() bool { return metric(t, reg, "fingerpost_ads_withheld_resources", "cds") == 0 })
	})
}
