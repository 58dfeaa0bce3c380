package ads_test

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/measure"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// go-control-plane#962: a rejected response was resent immediately, in an endless loop.
func TestRefusedResponseComesAgainOnlyWithOtherContent(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, typ := range []xds.Type{cds, eds, lds, rds} {
			for _, delta := range []bool{true, false} {
				w := newReadyServer(t, of(typ, "A", 1))
				var bad atomic.Bool
				bad.Store(true)
				s := w.connect(client.Options{Delta: delta, Reply: func(r client.Response) client.Reply {
					if r.Type == typ && bad.Load() && !strings.HasPrefix(r.Resources[0].Name, "fence") {
						return client.Reply{Nack: "A is bad"}
					}
					return client.Reply{}
				}})
				s.subscribe(typ, "A")
				refused := s.expect(typ, "A")
				s.expectNothing()
				bad.Store(false)
				status := w.server.Clients()[0].Types[typ.String()]
				if typ != rds && (status.Acked != "" || status.Nack == nil || status.Nack.Version != refused.Version || status.Nack.Error != "A is bad") {
					t.Fatalf("status after refusal: %+v", status)
				}
				w.set(of(typ, "A", 1)) // the same content
				s.expectNothing()
				w.set(of(typ, "A", 2))
				fixed := s.expect(typ, "A")
				s.expectNothing()
				w.waitFor("the refusal is over", func() bool {
					status := w.server.Clients()[0].Types[typ.String()]
					return status.Nack == nil && (typ == rds || status.Acked == fixed.Version)
				})
			}
		}
	})
}

func TestRefusalStandsWhileOtherResourcesMove(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newReadyServer(t, cla("A", 1), cla("B", 1))
		s := w.connect(client.Options{Delta: true, Reply: func(r client.Response) client.Reply {
			for _, n := range r.Names() {
				if n == "A" {
					return client.Reply{Nack: "A is bad"}
				}
			}
			return client.Reply{}
		}})
		s.subscribe(eds, "A", "B")
		s.expect(eds, "A", "B")
		w.set(cla("C", 1))
		s.subscribe(eds, "C")
		moved := s.expect(eds, "C")
		w.waitFor("C is accepted and A still refused", func() bool {
			status := w.server.Clients()[0].Types["eds"]
			return status.Acked == moved.Version && status.Nack != nil
		})
	})
}

func TestRefusalIsCountedAndLoggedOnceForEachMessage(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		var log rig.Output
		reg := prometheus.NewRegistry()
		w := newTestServer(t, ads.Options{Registerer: reg, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		w.server.SetReady()
		s := w.connect(client.Options{Delta: true, Reply: func(r client.Response) client.Reply {
			return client.Reply{Nack: "never " + r.Type.String()}
		}})
		w.set(cla("A", 9999))
		s.subscribe(eds, "A")
		s.expect(eds, "A")
		for rev := 1; rev <= 5; rev++ {
			w.set(cla("A", rev))
			s.expect(eds, "A")
		}
		w.waitFor("6 refusals counted", func() bool { return metric(t, reg, "fingerpost_ads_nacks_total", "eds") == 6 })
		if n := strings.Count(log.String(), "never eds"); n != 1 {
			t.Fatalf("logged %d times:\n%s", n, log.String())
		}
		if got := metric(t, reg, "fingerpost_ads_streams", "delta"); got != 1 {
			t.Fatalf("%v streams", got)
		}
	})
}

func TestNoncesAreUniqueAndAnAckIsNotAnswered(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newReadyServer(t, cluster("A", 1), cla("A", 1), listener("L", 1), route("R", 1))
		s := w.connect(client.Options{Delta: delta})
		seen := map[string]bool{}
		note := func(r client.Response) {
			t.Helper()
			if r.Nonce == "" || seen[r.Nonce] {
				t.Fatalf("nonce %q again", r.Nonce)
			}
			seen[r.Nonce] = true
		}
		s.subscribe(cds)
		note(s.expect(cds, "A"))
		s.subscribe(eds, "A")
		note(s.expect(eds, "A"))
		s.subscribe(lds)
		note(s.expect(lds, "L"))
		s.subscribe(rds, "R")
		note(s.expect(rds, "R"))
		for rev := 2; rev < 20; rev++ {
			w.set(cla("A", rev))
			note(s.expect(eds, "A"))
		}
		s.expectNothing()
	}
}

func TestChangesWithoutAckGiveOneFurtherResponse(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, delta := range []bool{true, false} {
			w := newReadyServer(t, cla("A", 9999))
			s := w.connect(client.Options{Delta: delta, Reply: func(r client.Response) client.Reply {
				return client.Reply{Silent: r.Type == eds}
			}})
			s.subscribe(eds, "A")
			s.expect(eds, "A")
			for rev := 1; rev <= 1000; rev++ {
				w.set(cla("A", rev))
			}
			if err := s.Ack(eds, ""); err != nil {
				t.Fatal(err)
			}
			r := s.expect(eds, "A")
			if !bytes.Equal(r.Resources[0].Body.GetValue(), cla("A", 1000).Body.GetValue()) {
				t.Fatal("the further response is not the newest")
			}
			if err := s.Ack(eds, ""); err != nil {
				t.Fatal(err)
			}
			w.waitFor("all is acknowledged", func() bool { return w.server.Clients()[0].Types["eds"].Acked == r.Version })
			s.Close()
		}
	})
}

func TestChangesWhileAResponseIsInFlightAreCombined(t *testing.T) {
	a1, a2 := cluster("A", 1), cluster("A", 2)
	for name, row := range map[string]struct {
		held  bool
		then  func(*testServer)
		delta []string
		sotw  []string
	}{
		"removed and back with other content": {true, func(w *testServer) { w.remove(a1); w.set(a2) }, []string{"A"}, []string{"A", "X"}},
		"changed and removed":                 {true, func(w *testServer) { w.set(a2); w.remove(a2) }, []string{"-A"}, []string{"X"}},
		"new and removed":                     {false, func(w *testServer) { w.set(a1); w.remove(a1) }, nil, nil},
		"new and changed":                     {false, func(w *testServer) { w.set(a1); w.set(a2) }, []string{"A"}, []string{"A", "X"}},
	} {
		for _, delta := range []bool{true, false} {
			w := newReadyServer(t, cluster("X", 1))
			first := []string{"X"}
			if row.held {
				w.set(a1)
				first = append(first, "A")
			}
			s := w.connect(client.Options{Delta: delta, Reply: func(r client.Response) client.Reply {
				return client.Reply{Silent: r.Type == cds}
			}})
			s.subscribe(cds)
			s.expect(cds, first...)
			row.then(w)
			if err := s.Ack(cds, ""); err != nil {
				t.Fatal(err)
			}
			want := row.sotw
			if delta {
				want = row.delta
			}
			if want != nil {
				t.Log(name, delta)
				s.expect(cds, want...)
				if err := s.Ack(cds, ""); err != nil {
					t.Fatal(err)
				}
			}
			s.expectNothing()
		}
	}
}

func TestUnseenChangeSendsNothing(t *testing.T) {
	w := newReadyServer(t, cluster("A", 1), cla("A", 1))
	s := w.delta()
	s.subscribe(eds, "A")
	s.expect(eds, "A")
	w.set(cla("B", 1), cluster("A", 2), listener("L", 1))
	w.set(in(xds.NamespaceScope("test"), cla("A", 7)))
	s.expectNothing()
}

func TestClientsInTheFormOfTheProxiesCommand(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newTestServer(t, ads.Options{})
		w.server.SetReady()
		w.set(cluster("A", 1))
		s := w.delta()
		s.subscribe(cds)
		r := s.expect(cds, "A")
		w.waitFor("acknowledged", func() bool { return w.server.Clients()[0].Types["cds"].Acked == r.Version })
		raw, err := json.Marshal(w.server.Clients())
		if err != nil {
			t.Fatal(err)
		}
		var got []map[string]any
		if err := json.Unmarshal(raw, &got); err != nil {
			t.Fatal(err)
		}
		if got[0]["connected"] == "" {
			t.Fatal("no time of connection")
		}
		delete(got[0], "connected")
		have, _ := json.Marshal(got)
		want := `[{"clusters":"all","delta":true,"id":"prod/a-1",` +
			`"identity":{"method":"none","pod":"","reason":"client authentication is disabled"},"pod":"",` +
			`"types":{"cds":{"acked":"` + r.Version + `","nack":null,"sent":"` + r.Version + `"}}}]`
		if string(have) != want {
			t.Fatalf("got\n%s\nwant\n%s", have, want)
		}
	})
}

func TestIdentifierIsSentOnSotW(t *testing.T) {
	w := newTestServer(t, ads.Options{Identifier: "node-1 v1"})
	w.server.SetReady()
	s := w.sotw()
	s.subscribe(cds)
	if r := s.expect(cds); r.Identifier != "node-1 v1" {
		t.Fatalf("identifier %q", r.Identifier)
	}
}

func TestRequestWithoutTypeEndsTheStream(t *testing.T) {
	w := newReadyServer(t)
	c, err := discovery.NewAggregatedDiscoveryServiceClient(w.conn).DeltaAggregatedResources(w.ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Send(&discovery.DeltaDiscoveryRequest{}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Recv(); err == nil || !strings.Contains(err.Error(), "type_url is required") {
		t.Fatalf("got %v", err)
	}
}

// metric returns the value of a counter or gauge; label is the value of its first label, empty for a
// metric without labels.
func metric(t *testing.T, reg *prometheus.Registry, name, label string) float64 {
	t.Helper()
	value, found := measure.LookupMetric(t, reg, name, label)
	if !found {
		t.Fatalf("no metric %s{%s}", name, label)
	}
	return value
}

// A client that rejected the new routes still uses the old ones.
func TestRemovedClusterStaysWhileTheRouteWithoutItIsRefused(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newServerWithGrace(t, time.Hour, cluster("A", 1), cluster("B", 1), route("R", 1))
		p := rejecting(true, route("R", 2))
		s := w.connect(client.Options{Delta: true, Reply: p.reply})
		s.subscribe(cds)
		s.expect(cds, "A", "B")
		s.subscribe(rds, "R")
		s.expect(rds, "R")
		w.server.Publish(xds.Update{Set: []*xds.Resource{route("R", 2)}, Remove: []xds.ID{cluster("A", 1).ID}})
		s.expect(rds, "R")
		w.waitFor("refused", func() bool { return w.types(rds).Nack != nil })
		w.set(cluster("B", 2))
		s.expect(cds, "B")
		w.set(route("R", 3))
		s.expect(rds, "R")
		s.expect(cds, "-A")
	})
}

func TestSecondWildcardDoesNotSendWithheldResources(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newServerWithTrial(t, time.Hour, cluster("A", 1), cluster("B", 1))
		p := rejecting(true, cluster("A", 2))
		s := w.connect(client.Options{Delta: true, Reply: p.reply})
		s.subscribe(cds)
		s.expect(cds, "A", "B")
		w.set(cluster("A", 2))
		s.expect(cds, "A")
		w.waitFor("A is withheld", func() bool { return len(w.types(cds).Withheld) == 1 })
		if err := s.Send(cds, &discovery.DeltaDiscoveryRequest{ResourceNamesSubscribe: []string{"*"}}); err != nil {
			t.Fatal(err)
		}
		s.expect(cds, "B")
		// A subscription by name sends the resource again.
		s.subscribe(cds, "A")
		s.expect(cds, "A")
		w.waitFor("refused again", func() bool { return p.count() == 2 && len(w.types(cds).Withheld) == 1 })
	})
}

// The cluster keeps warming until the client replies to a CLA, even with a NACK.
func TestRefusedCLAComesAgainWithItsCluster(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, delta := range []bool{true, false} {
			w := newServerWithTrial(t, time.Hour, cluster("A", 1), cla("A", 1))
			p := rejecting(true, cla("A", 1))
			s := w.connect(client.Options{Delta: delta, Reply: p.reply})
			s.subscribe(cds, "A")
			s.expect(cds, "A")
			s.subscribe(eds, "A")
			s.expect(eds, "A")
			w.waitFor("the CLA is withheld", func() bool { return len(w.types(eds).Withheld) == 1 })
			p.set()
			w.set(cluster("A", 2))
			s.expect(cds, "A")
			s.expect(eds, "A")
			w.waitFor("it is accepted", func() bool { st := w.types(eds); return st.Nack == nil && st.Withheld == nil })
		}
	})
}

// cilium#5649: the reason was shown only as a timeout.
func TestErrorTextIsKeptAsItIs(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		text := "Error adding/updating cluster(s) A: „ü“ \t\"quoted\"\nsecond line"
		w := newServerWithTrial(t, time.Hour, cluster("A", 1))
		s := w.connect(client.Options{Delta: true, Reply: func(client.Response) client.Reply { return client.Reply{Nack: text} }})
		s.subscribe(cds)
		s.expect(cds, "A")
		w.waitFor("kept", func() bool { st := w.types(cds); return st.Nack != nil && st.Nack.Error == text })
		if strings.HasSuffix(w.types(cds).Withheld[0].Error, "…") {
			t.Fatal("cut")
		}
	})
}
