package ads_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// waitForState waits until a resource of the client prod/a-1 has the state.
func (w *testServer) waitForState(t xds.Type, name string, state ads.HoldingState) ads.Holding {
	w.t.Helper()
	var h ads.Holding
	w.waitFor(fmt.Sprintf("%s %s is %s", t, name, state), func() bool {
		hs := w.server.Holdings("prod/a-1", t, name)
		if len(hs) == 0 {
			return false
		}
		h = hs[len(hs)-1]
		return h.State == state
	})
	return h
}

// discardResponses receives responses that the test does not need.
func (s *stream) discardResponses() *stream {
	go func() {
		for range s.Responses() {
		}
	}()
	return s
}

func TestHoldingFollowsAResourceToItsAcknowledgement(t *testing.T) {
	for _, delta := range []bool{true, false} {
		t.Run(fmt.Sprint("delta ", delta), func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				w := newTestServer(t, ads.Options{})
				begin := time.Now()
				w.set(cluster("A", 1))
				var silent, bad atomic.Bool
				s := w.connect(client.Options{Delta: delta, Reply: func(r client.Response) client.Reply {
					return client.Reply{Silent: silent.Load()}
				}}).discardResponses()
				if hs := w.server.Holdings("prod/a-1", cds, "A"); len(hs) != 0 {
					t.Errorf("a client that asked for nothing has %+v", hs)
				}
				s.subscribe(cds)
				w.waitForState(cds, "A", ads.Waiting) // the server is not ready
				w.server.SetReady()
				first := w.waitForState(cds, "A", ads.Acked)
				if !first.Exact || first.Earlier || first.Since.Before(begin) || first.Since.Before(first.Connected) {
					t.Errorf("acknowledged: %+v", first)
				}
				w.waitForState(cds, "B", ads.Missing)
				if hs := w.server.Holdings("prod/a-1", eds, "A"); len(hs) != 0 {
					t.Errorf("a type that was not asked for: %+v", hs)
				}
				s.subscribe(eds, "other")
				w.waitForState(eds, "A", ads.Unasked)

				silent.Store(true)
				w.set(cluster("A", 2))
				if h := w.waitForState(cds, "A", ads.Sent); !h.Earlier || h.Since.Before(first.Since) {
					t.Errorf("sent: %+v", h)
				}
				if hs := w.server.Holdings("prod/other", cds, "A"); len(hs) != 0 {
					t.Errorf("another client has %+v", hs)
				}
				s.Close()

				// The client rejects one resource that it has, and a new one.
				silent.Store(false)
				s = w.connect(client.Options{Delta: delta, Reply: func(r client.Response) client.Reply {
					if bad.Load() && slices.ContainsFunc(r.Names(), func(n string) bool { return n == "A" || n == "C" }) {
						return client.Reply{Nack: "A is bad, C is bad"}
					}
					return client.Reply{}
				}}).discardResponses()
				s.subscribe(cds)
				w.waitForState(cds, "A", ads.Acked)
				bad.Store(true)
				w.set(cluster("A", 3), cluster("C", 1))
				if h := w.waitForState(cds, "A", ads.Rejected); !h.Earlier || h.Error != "A is bad, C is bad" || h.Since.Before(first.Since) {
					t.Errorf("refused: %+v", h)
				}
				if h := w.waitForState(cds, "C", ads.Rejected); h.Earlier {
					t.Errorf("refused, and never taken: %+v", h)
				}
				bad.Store(false)
				w.set(cluster("A", 4), cluster("C", 2))
				w.waitForState(cds, "A", ads.Acked)
				w.waitForState(cds, "C", ads.Acked)
				w.remove(cluster("C", 2))
				w.waitForState(cds, "C", ads.Missing)
			})
		})
	}
}

// The ACK time is only known to be before the stream was opened.
func TestHoldingOfAClientThatReconnects(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, delta := range []bool{true, false} {
			w := newReadyServer(t, cluster("A", 1))
			s := w.connect(client.Options{Delta: delta})
			s.subscribe(cds)
			s.expect(cds, "A")
			w.waitForState(cds, "A", ads.Acked)
			memory := s.Memory()
			s.Close()
			w.waitFor("the stream ends", func() bool { return len(w.server.Clients()) == 0 })
			s = w.connect(client.Options{Delta: delta, Memory: memory})
			s.subscribe(cds)
			if h := w.waitForState(cds, "A", ads.Acked); h.Exact || !h.Since.Equal(h.Connected) {
				t.Errorf("delta %v: %+v", delta, h)
			}
		}
	})
}

func TestHoldingOfAResourceThatOnlyTheClientHas(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newReadyServer(t, cluster("A", 1))
		w.setCompleteness(xds.Shared, xds.Failed)
		var brought client.Memory
		brought.Resources[cds] = map[string]client.Resource{}
		for _, r := range []*xds.Resource{cluster("A", 1), cluster("B", 1)} {
			brought.Resources[cds][r.Name] = client.Resource{Name: r.Name, Version: r.Version, Body: r.Body}
		}
		s := w.connect(client.Options{Delta: true, Memory: brought})
		s.subscribe(cds)
		s.expect(cds) // the client is up to date
		w.waitForState(cds, "A", ads.Acked)
		if h := w.waitForState(cds, "B", ads.Missing); !h.Earlier {
			t.Errorf("what was brought: %+v", h)
		}
		if h := w.waitForState(cds, "C", ads.Missing); h.Earlier {
			t.Errorf("what was not brought: %+v", h)
		}
		w.setCompleteness(xds.Shared, xds.Complete)
		s.expect(cds, "-B")
		if h := w.waitForState(cds, "B", ads.Missing); h.Earlier {
			t.Errorf("after its removal: %+v", h)
		}
	})
}

func TestTimeOfAnOldAcknowledgementIsAnUpperBound(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newReadyServer(t)
		s := w.delta()
		s.subscribe(cds)
		s.next() // there are no resources yet
		w.set(cluster("old", 1))
		s.expect(cds, "old")
		at := w.waitForState(cds, "old", ads.Acked)
		for i := range 300 {
			w.set(cluster("new", i))
			s.expect(cds, "new")
			w.waitFor("it is acknowledged", func() bool { c := w.server.Clients()[0].Types["cds"]; return c.Sent == c.Acked })
		}
		if h := w.waitForState(cds, "old", ads.Acked); h.Exact || h.Since.Before(at.Since) {
			t.Errorf("an old acknowledgement: %+v, exactly %v", h, at.Since)
		}
		if h := w.waitForState(cds, "new", ads.Acked); !h.Exact {
			t.Errorf("the latest acknowledgement: %+v", h)
		}
	})
}

func TestRefusalNamesTheWithheldResources(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		var mu sync.Mutex
		var told []string
		w := newTestServer(t, ads.Options{Refused: func(r ads.Refusal) {
			mu.Lock()
			defer mu.Unlock()
			told = append(told, fmt.Sprint(r.Node.GetId(), " ", r.Type, " ", r.Error, " ", r.Withheld))
		}})
		w.server.SetReady()
		w.set(cluster("A", 1), cluster("B", 1))
		s := w.connect(client.Options{Delta: true, Node: &corev3.Node{Id: "prod/a-1"}, Reply: func(r client.Response) client.Reply {
			if slices.Contains(r.Names(), "A") {
				return client.Reply{Nack: "A is bad"}
			}
			return client.Reply{}
		}})
		s.subscribe(cds)
		w.waitFor("the refusal is told", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return len(told) > 0
		})
		mu.Lock()
		defer mu.Unlock()
		if got := strings.Join(told, "; "); got != "prod/a-1 cds A is bad [A]" {
			t.Errorf("told %q", got)
		}
	})
}
