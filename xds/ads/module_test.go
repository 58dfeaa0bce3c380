package ads_test

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

var offer = &xds.ModuleOffer{Loader: cluster("loader", 1), Marker: cluster("marker", 1)}

// The revisions of the cluster C and the listener L.
const withModule, withoutModule = 1, 2

func newModuleServer(t *testing.T, m ads.Module) *testServer {
	m.Without = func(r *xds.Resource) (*xds.Resource, error) { return of(r.Type, r.Name, withoutModule), nil }
	w := newTestServer(t, ads.Options{View: func(ads.ClientInfo) (ads.View, error) {
		return ads.View{Scopes: []xds.Scope{xds.Shared}, Module: &m}, nil
	}})
	w.server.SetReady()
	w.set(cluster("C", withModule), listener("L", withModule))
	return w
}

// expectForm checks that the next response has one resource, in the given revision.
func (s *stream) expectForm(t xds.Type, name string, rev int, removed ...string) {
	s.w.t.Helper()
	r := s.expect(t, append(removed, name)...)
	if !proto.Equal(r.Resources[0].Body, of(t, name, rev).Body) {
		s.w.t.Errorf("%s is not in revision %d", name, rev)
	}
}

// expectMissing checks why the only client lacks the module. An empty cause means that it has the module.
func (w *testServer) expectMissing(cause string) {
	w.t.Helper()
	c := w.server.Clients()[0]
	if (c.MissingModule == nil) != (cause == "") || cause != "" && !strings.Contains(c.MissingModule.Error(), cause) {
		w.t.Errorf("the module is missing because of %v, want %q", c.MissingModule, cause)
	}
	for _, status := range c.Types {
		if status.Nack != nil {
			w.t.Errorf("the client is reported as rejecting its configuration: %s", status.Nack.Error)
		}
	}
}

func holding(resources ...*xds.Resource) (memory client.Memory) {
	memory.Resources[cds] = map[string]client.Resource{}
	for _, r := range resources {
		memory.Resources[cds][r.Name] = client.Resource{Name: r.Name, Version: r.Version, Body: r.Body}
	}
	return memory
}

func TestReplyToTheOfferDecidesTheFormOfClustersAndListeners(t *testing.T) {
	for rejection, form := range map[string]int{"": withModule, "dlopen failed": withoutModule} {
		w := newModuleServer(t, ads.Module{Offer: offer})
		s := w.connect(client.Options{Delta: true, Reply: func(r client.Response) client.Reply {
			if len(r.Resources) == 2 {
				return client.Reply{Nack: rejection}
			}
			return client.Reply{}
		}})
		s.subscribe(cds)
		s.expect(cds, "loader", "marker")
		s.expectForm(cds, "C", form, "-loader")
		s.subscribe(lds)
		s.expectForm(lds, "L", form)
		w.expectMissing(rejection)
	}
}

func TestListenersWaitForTheReplyToTheOffer(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newModuleServer(t, ads.Module{Offer: offer})
		s := w.connect(client.Options{Delta: true, Reply: func(client.Response) client.Reply { return client.Reply{Silent: true} }})
		s.subscribe(cds)
		s.subscribe(lds)
		s.expect(cds, "loader", "marker")
		if got := s.drain(); len(got) > 0 {
			t.Errorf("the client received %v", got)
		}
	})
}

func TestOnlyANewDeltaClientGetsTheOffer(t *testing.T) {
	old := cluster("C", 0)
	for name, c := range map[string]struct {
		module  ads.Module
		client  client.Options
		missing string
	}{
		"it has the marker": {ads.Module{Offer: offer}, client.Options{Delta: true, Memory: holding(old, offer.Marker)}, ""},
		"it is running":     {ads.Module{Offer: offer}, client.Options{Delta: true, Memory: holding(old)}, "when it started"},
		"it uses SotW":      {ads.Module{Offer: offer}, client.Options{}, "needs delta xDS"},
		"it is too old":     {ads.Module{Unsupported: errors.New("too old")}, client.Options{Delta: true}, "too old"},
	} {
		t.Run(name, func(t *testing.T) {
			form := withModule
			if c.missing != "" {
				form = withoutModule
			}
			w := newModuleServer(t, c.module)
			s := w.connect(c.client)
			s.subscribe(cds)
			s.expectForm(cds, "C", form)
			s.subscribe(lds)
			s.expectForm(lds, "L", form)
			w.expectMissing(c.missing)
		})
	}
}
