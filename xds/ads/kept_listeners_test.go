package ads_test

import (
	"slices"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// keepable returns the listener L, which needs the route table R.
func keepable(settings string, rev int) *xds.Resource {
	return listener("L", rev).KeptWhile(xds.KeepRule{Settings: settings, Route: "R"})
}

func newKeepingServer(t *testing.T, keepsListeners bool) *testServer {
	w := newTestServer(t, ads.Options{View: func(ads.ClientInfo) (ads.View, error) {
		return ads.View{Scopes: []xds.Scope{xds.Shared}, KeepsListeners: keepsListeners}, nil
	}})
	w.server.SetReady()
	w.set(route("R", 1), route("other", 1))
	return w
}

// reconnectWith connects a client that holds a listener and the route table, and subscribes to listeners as Envoy does:
// before route tables.
func (w *testServer) reconnectWith(held *xds.Resource, table string) *stream {
	w.t.Helper()
	var memory client.Memory
	for _, r := range []*xds.Resource{held, route(table, 1)} {
		memory.Resources[r.Type] = map[string]client.Resource{r.Name: {Name: r.Name, Version: r.Version, Body: r.Body}}
	}
	s := w.connect(client.Options{Delta: true, Memory: memory})
	s.subscribe(lds)
	bubble.Settle()
	s.subscribe(rds, table)
	bubble.Settle()
	return s
}

// drain accepts all responses until the server is idle, and returns the versions of their resources by name. A removed
// resource has the version "removed".
func (s *stream) drain() map[string]string {
	versions := map[string]string{}
	for {
		bubble.Settle()
		select {
		case r, ok := <-s.Responses():
			if !ok {
				s.w.t.Fatal(s.Err())
			}
			for _, resource := range r.Resources {
				versions[resource.Name] = resource.Version
			}
			for _, name := range r.Removed {
				versions[name] = "removed"
			}
		default:
			return versions
		}
	}
}

// expectKept checks that the client does not receive L, and that the server knows which version it holds.
func (s *stream) expectKept(held *xds.Resource) {
	s.w.t.Helper()
	if version, ok := s.drain()["L"]; ok {
		s.w.t.Fatalf("the client received version %s, but may keep %s", version, held.Version)
	}
	s.w.expectListenerStatus(held, []string{"L"})
}

// expectReplaced checks that the client receives L, and that the server knows it.
func (s *stream) expectReplaced(by *xds.Resource) {
	s.w.t.Helper()
	if version := s.drain()["L"]; version != by.Version {
		s.w.t.Fatalf("the client received version %q, want %s", version, by.Version)
	}
	s.w.expectListenerStatus(by, nil)
}

func (w *testServer) expectListenerStatus(accepted *xds.Resource, kept []string) {
	w.t.Helper()
	if got := w.server.Clients()[0].KeptListeners; !slices.Equal(got, kept) {
		w.t.Errorf("the kept listeners are %q, want %q", got, kept)
	}
	all, _ := w.server.Inventories(func(*corev3.Node) bool { return true }, 100)
	i := slices.IndexFunc(all[0].Items, func(item ads.Item) bool { return item.Type == lds && item.Name == "L" })
	if i < 0 || all[0].Items[i].State != ads.Acked || all[0].Items[i].Accepted != accepted.Version {
		w.t.Errorf("the inventory is %+v, want the accepted listener %s", all[0].Items, accepted.Version)
	}
}

func TestReconnectingClientKeepsItsListener(t *testing.T) {
	published := keepable("a", 2)
	for _, c := range []struct {
		name           string
		held           *xds.Resource
		table          string // that the client subscribes to
		keepsListeners bool
		isKept         bool
	}{
		{"equal settings", keepable("a", 1), "R", true, true},
		{"equal settings, other route table", keepable("a", 1), "other", true, true},
		{"other settings", keepable("b", 1), "R", true, false},
		{"other settings, equal content", keepable("b", 2), "R", true, false},
		{"no settings", listener("L", 1), "R", true, true},
		{"no settings, other route table", listener("L", 1), "other", true, false},
		{"no settings, equal content", listener("L", 2), "R", true, false},
		{"the view forbids it", keepable("a", 1), "R", false, false},
		{"the view forbids it, no settings", listener("L", 1), "R", false, false},
	} {
		for order, isPublishedFirst := range map[string]bool{"published first": true, "reconnected first": false} {
			t.Run(c.name+"/"+order, func(t *testing.T) {
				bubble.Run(t, func(t *testing.T) {
					w := newKeepingServer(t, c.keepsListeners)
					if isPublishedFirst {
						w.set(published)
					}
					s := w.reconnectWith(c.held, c.table)
					if !isPublishedFirst {
						w.set(published)
					}
					if c.isKept {
						s.expectKept(c.held)
					} else {
						s.expectReplaced(published)
					}
				})
			})
		}
	}
}

func TestKeptListenerIsReplacedOnlyWhenItsSettingsChange(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		held := keepable("a", 1)
		w := newKeepingServer(t, true)
		w.set(keepable("a", 2), cluster("C", 1))
		s := w.reconnectWith(held, "R")
		s.subscribe(cds)
		s.expectKept(held)

		w.set(keepable("a", 3), route("R", 2), cluster("C", 2))
		got := s.drain()
		if len(got) != 2 || got["R"] != route("R", 2).Version || got["C"] != cluster("C", 2).Version {
			t.Errorf("the client received %v, want only the new route table and cluster", got)
		}
		s.expectKept(held)

		w.set(keepable("b", 3))
		s.expectReplaced(keepable("b", 3))

		// The client no longer holds the listener of its earlier stream.
		w.set(keepable("a", 2))
		s.expectReplaced(keepable("a", 2))
	})
}

func TestListenerWithoutSettingsIsReplacedWhenItsRouteTableChanges(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newKeepingServer(t, true)
		w.set(keepable("a", 2))
		s := w.reconnectWith(listener("L", 1), "R")
		s.expectKept(listener("L", 1))

		renumbered := listener("L", 3).KeptWhile(xds.KeepRule{Settings: "b", Route: "other"})
		w.set(renumbered)
		s.expectReplaced(renumbered)
	})
}

func TestKeptListenerIsRemovedLikeAnyOther(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newKeepingServer(t, true)
		w.set(keepable("a", 2))
		s := w.reconnectWith(keepable("a", 1), "R")
		s.expectKept(keepable("a", 1))

		w.remove(keepable("a", 2))
		s.expect(lds, "-L")
		w.set(keepable("a", 2))
		s.expectReplaced(keepable("a", 2))
	})
}
