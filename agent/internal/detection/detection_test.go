package detection

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

var cart = Port{Namespace: "shop", Service: "cart", UID: "s", Port: 80}

var web = Client{Namespace: "shop", Workload: "Deployment/web"}

// shop has the objects behind the port cart.
type shop struct {
	pod     nodecache.Pod
	service nodecache.KubeService
	route   *nodecache.RouteParent
}

// apply writes the objects to a directory. edit may be nil.
func apply(t *testing.T, dir *nodecache.Directory, edit func(*shop)) {
	s := shop{
		pod: nodecache.Pod{
			UID: "a", Name: "cart-a", State: nodecache.Serving, Addr: netip.MustParseAddr("10.0.0.1"), AcceptsTunnels: true,
			Common: &nodecache.Common{Namespace: "shop", Owner: nodecache.OwnerKey{UID: "o"}},
		},
		service: nodecache.KubeService{
			UID: "s", Namespace: "shop", Name: "cart", ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.1")},
			Ports: []nodecache.ServicePort{{Port: 80}},
		},
	}
	if edit != nil {
		edit(&s)
	}
	dir.UpsertPod(&s.pod)
	dir.UpsertService(&s.service)
	dir.UpsertSlice(&nodecache.EndpointSlice{
		UID: "e", Namespace: "shop", Name: "cart", Service: "cart",
		Ports:     []nodecache.EndpointPort{{Name: s.service.Ports[0].Name, Port: 9000}},
		Endpoints: []nodecache.Endpoint{{Pod: "a", Ready: true, Serving: true}},
	})
	if s.route != nil {
		route := &nodecache.Route{UID: "r", Namespace: "shop", Name: "cart", Parents: []nodecache.RouteParent{*s.route}}
		if err := dir.UpsertRoute(route); err != nil {
			t.Fatal(err)
		}
	}
}

func newDetected(t *testing.T) *Ports {
	ports := NewPorts(nodecache.New(nodecache.Options{}))
	apply(t, ports.dir, nil)
	ports.Add(Detection{Port: cart})
	return ports
}

func TestDetectionSurvivesASliceThatArrivesBeforeItsService(t *testing.T) {
	ports := NewPorts(nodecache.New(nodecache.Options{}))
	ports.Add(Detection{Port: cart, Client: web})
	ports.dir.UpsertSlice(&nodecache.EndpointSlice{Namespace: "shop", Name: "cart", Service: "cart"})
	ports.Review([]nodecache.Name{cart.ServiceName()})
	if !ports.Has(cart, web) {
		t.Fatal("an agent that is starting forgets the detection")
	}
	ports.Expire(time.Now().Add(2 * serviceTimeout))
	if ports.Has(cart, web) {
		t.Error("the detection outlives its Service")
	}
}

func TestChangeOfADetectedPort(t *testing.T) {
	type rule = redirection.Rule
	target := []uint16{9000}
	for name, tc := range map[string]struct {
		edit                   func(*shop)
		want                   rule
		isForgotten, isRefused bool
	}{
		"none":              {want: rule{Detected: true}},
		"neutral name":      {edit: func(s *shop) { s.service.Ports[0].Name = "flight" }, want: rule{Detected: true}},
		"other name":        {edit: func(s *shop) { s.service.Ports[0].Name = "http-api" }, isForgotten: true},
		"other appProtocol": {edit: func(s *shop) { s.service.Ports[0].AppProtocol = "tcp" }, isForgotten: true},
		"removed":           {edit: func(s *shop) { s.service.Ports[0].Port = 81 }, isForgotten: true},
		"recreated":         {edit: func(s *shop) { s.service.UID = "new" }, isForgotten: true},
		"excluded":          {edit: func(s *shop) { s.pod.ExcludedPorts = target }},
		"session affinity":  {edit: func(s *shop) { s.service.ClientIP = true }},
		"global":            {edit: func(s *shop) { s.service.Global = true }, want: rule{Refuse: redirection.StrictCallers}},
		"route for all ports": {
			edit: func(s *shop) { s.route = &nodecache.RouteParent{Kind: "Service", Name: cart.ServiceName()} },
			want: rule{Proxy: redirection.AllCallers, Routed: true}, // it is the only port
		},
		"marked": {
			edit: func(s *shop) { s.service.Ports[0].Name = "grpc" },
			want: rule{Proxy: redirection.AllCallers}, isForgotten: true,
		},
		"no ready pod": {
			edit: func(s *shop) { s.pod.State, s.pod.Reason = nodecache.Absent, nodecache.ReasonNotReady },
			want: rule{Detected: true}, isRefused: true,
		},
		"permissive": {
			edit: func(s *shop) { s.pod.TLS = nodecache.TLSPermissive },
			want: rule{Tunnel: redirection.CapableCallers, Detected: true},
		},
		"strict": {edit: func(s *shop) { s.pod.TLS = nodecache.TLSStrict }, want: rule{Tunnel: redirection.TLSCallers}},
		"identity port": {
			edit: func(s *shop) { s.pod.TLS, s.pod.IdentityPorts = nodecache.TLSPermissive, target },
			want: rule{Proxy: redirection.CapableCallers, Routed: true},
		},
	} {
		t.Run(name, func(t *testing.T) {
			ports := newDetected(t)
			sub, known := ports.dir.SubscribeServices(), resources.NewDestinations(ports.dir)
			defer sub.Close()
			known.BalanceDetected(ports.BalancesForAll)
			known.Apply(nil, sub.PollServices())
			apply(t, ports.dir, tc.edit)
			changed := sub.PollServices()
			ports.Review(changed)
			known.Apply(nil, changed)

			var got rule
			for _, d := range known.Rules() {
				got = d.Rule
			}
			if got != tc.want || ports.Has(cart, AllClients) == tc.isForgotten {
				t.Errorf("rule %+v, want %+v; remembered: %v", got, tc.want, ports.Has(cart, AllClients))
			}
			now := time.Now()
			if early, late := known.Refused(now), known.Refused(now.Add(resources.UnreadyGrace)); len(early) > 0 || len(late) > 0 != tc.isRefused {
				t.Errorf("refused %v, and %v after the grace period", early, late)
			}
		})
	}
}

func TestPortsOfUnknownServicesAreBoundedAndNotForwarded(t *testing.T) {
	ports := newDetected(t)
	feed := ports.Feed()
	if got := feed.Take(); len(got) != 1 || got[0].Port != cart {
		t.Errorf("the feed starts with %v", got)
	}
	for i := range 2 * maxDetections {
		ports.Add(Detection{Port: Port{Namespace: fmt.Sprint(i / (maxPerNamespace + 1)), Service: "unknown", Port: uint16(i)}})
	}
	ports.Expire(time.Now())
	if got := feed.Take(); len(got) > 0 || ports.count != maxDetections || ports.byNamespace["0"] != maxPerNamespace {
		t.Errorf("forwarded %d ports, and kept %d: %v", len(got), ports.count, ports.byNamespace)
	}
	ports.Expire(time.Now().Add(2 * serviceTimeout))
	if !ports.Has(cart, AllClients) || ports.count != 1 || len(ports.byService) != 1 || len(ports.byNamespace) != 1 {
		t.Errorf("%d ports are left: %v", ports.count, ports.byNamespace)
	}
}

func TestStateFile(t *testing.T) {
	valid := []byte(`{"version":1,"ports":[{"namespace":"shop","service":"cart","uid":"s","port":80}]}`)
	ports := NewPorts(nil)
	if err := ports.Load(statedirtest.DirWith(t, statedir.DetectedPorts, valid)); err != nil || !ports.Has(cart, AllClients) {
		t.Errorf("the port was not loaded: %v", err)
	}
	statedirtest.Component{
		Name:  statedir.DetectedPorts,
		Valid: valid,
		Newer: []byte(`{"version":2,"ports":{}}`),
		Start: func(t *testing.T, dir string) func() {
			ports := NewPorts(nil)
			_ = ports.Load(dir) // the file may be damaged
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			return func() {
				ports.Add(Detection{Port: Port{Port: uint16(ports.count)}})
				ports.Keep(ctx, dir, slog.New(slog.DiscardHandler))
			}
		},
	}.Run(t)
}

func TestReleasedPortsAreLoadedAndSavedWhole(t *testing.T) {
	now := time.Date(2027, 1, 5, 0, 0, 0, 0, time.UTC)
	wantByRelease := map[string]Detection{
		"0c21f0ca": { // records neither the client nor the time
			Port:   Port{Namespace: "test-5t4mm", Service: "ledger", UID: "service-ledger", Port: 9000},
			Client: AllClients,
			Seen:   now,
		},
		"fd72242c": {
			Port:   Port{Namespace: "shop", Service: "cart", UID: "cart", Port: 50051},
			Client: Client{Namespace: "shop", Workload: "Deployment/web"},
			Seen:   time.Date(2027, 1, 4, 15, 51, 40, 9194436, time.UTC),
		},
	}
	wantByRelease["66709c96"] = wantByRelease["fd72242c"]
	statedirtest.EachSample(t, statedir.DetectedPorts, func(t *testing.T, sample []byte) {
		want := wantByRelease[path.Base(t.Name())]
		time.Sleep(time.Until(now))
		ports := NewPorts(nil)
		if err := ports.Load(statedirtest.DirWith(t, statedir.DetectedPorts, sample)); err != nil {
			t.Fatal(err)
		}
		got, _ := ports.since(0)
		if len(got) != 1 || got[0].Port != want.Port || got[0].Client != want.Client || !got[0].Seen.Equal(want.Seen) {
			t.Errorf("loaded %+v, want %+v", got, want)
		}

		// A field that Load ignores would be missing from the saved file.
		saved := save(t, ports)
		if want.Client == AllClients {
			saved = regexp.MustCompile(`,"seen":"[^"]*"`).ReplaceAll(saved, nil)
		}
		if !bytes.Equal(saved, sample) {
			t.Errorf("saved\n%s\nwant\n%s", saved, sample)
		}
	})
}

// save returns the state file of a set.
func save(t *testing.T, ports *Ports) []byte {
	dir := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	ports.Keep(ctx, dir, slog.New(slog.DiscardHandler))
	saved, err := os.ReadFile(filepath.Join(dir, string(statedir.DetectedPorts)))
	if err != nil {
		t.Fatal(err)
	}
	return saved
}
