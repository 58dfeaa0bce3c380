package publish

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/internal/testing/measure"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func newSyncedPublisher(t *testing.T) *Publisher { return newLimitedPublisher(t, 0) }

func newLimitedPublisher(t *testing.T, requestedLimit int) *Publisher {
	log, directory := slog.New(slog.DiscardHandler), nodecache.New(nodecache.Options{})
	p, err := New(Options{
		Directory:     directory,
		Store:         kube.NewStore(directory, log),
		Server:        ads.New(ads.Options{}),
		Dependencies:  learn.New(nil, time.Now()),
		UnknownSocket: "/run/unknown.sock",
		Logger:        log,
		Metrics:       prometheus.NewRegistry(),

		requestedLimit: requestedLimit,
	}, resources.Options{})
	if err != nil {
		t.Fatal(err)
	}
	p.MarkSynced()
	return p
}

func sidecar(id, socket string, isAuthenticated bool) ads.ClientInfo {
	metadata, _ := structpb.NewStruct(map[string]any{
		resources.MetaClusters: "on-demand",
		resources.MetaUnknown:  socket,
	})
	return ads.ClientInfo{Node: &corev3.Node{Id: id, UserAgentName: "envoy", Metadata: metadata}, Delta: true, Proved: isAuthenticated}
}

func TestStreamIsChargedForWhatItsNamesTake(t *testing.T) {
	proxyless := ads.ClientInfo{Node: &corev3.Node{Id: "shop/a", UserAgentName: "gRPC Go"}, Proved: true}
	for _, tt := range []struct {
		name, format string
		client       ads.ClientInfo
		ask          func(ads.View, []string)
	}{
		{"listeners", "svc%d.shop:80", proxyless, func(v ads.View, names []string) { v.Dialer.Ask(xds.Listener, names) }},
		{"clusters", "backend/shop/svc%d/80", proxyless, func(v ads.View, names []string) { v.Dialer.Ask(xds.Cluster, names) }},
		{"placeholders", "at/svc%d/pkg.A", sidecar("shop/a", "", true), func(v ads.View, names []string) { v.Demand.Ask(names, true) }},
		{"expired names", "at/svc%d/pkg.A", sidecar("shop/a", "", true), func(v ads.View, names []string) { v.Resume(names, nil, false) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := newSyncedPublisher(t)
			v, err := p.View(tt.client)
			if err != nil {
				t.Fatal(err)
			}
			before := int(measure.Heap())
			var names []string
			for i := range 1000 {
				names = append(names, fmt.Sprintf(tt.format, i))
			}
			tt.ask(v, names)
			grown := int(measure.Heap()) - before
			for use := range p.uses {
				charged := use.part + referenceBytes*use.peakNames + use.nameBytes
				t.Logf("%d bytes are charged for %d", charged, grown)
				if charged < grown*4/5 || use.names != len(names) {
					t.Errorf("that is too little, for %d names", use.names)
				}
			}
			v.Closed()
			v.Dialer.Close()
			if left := p.compiler.RequestedBytes("shop"); left != 0 || len(p.references) > 0 {
				t.Errorf("%d bytes and %v remain", left, p.references)
			}
		})
	}
}

func TestRemainingStreamPaysForSharedNames(t *testing.T) {
	p := newSyncedPublisher(t)
	first, _ := p.View(sidecar("shop/a", "", true))
	second, _ := p.View(sidecar("shop/b", "", true))
	first.Demand.Ask([]string{"at/cart/pkg.A"}, true)
	second.Demand.Ask([]string{"at/cart/pkg.A"}, true)
	first.Closed()
	p.rechargeNames()
	for use := range p.uses {
		if want := p.compiler.RequestedBytes("shop"); use.part != want || want == 0 {
			t.Errorf("%d of %d bytes are charged", use.part, want)
		}
	}
}

func TestInventedNamespacesAreBounded(t *testing.T) {
	p := newSyncedPublisher(t)
	for i := range maxClaimedNamespaces {
		v, err := p.View(sidecar(fmt.Sprint("invented-", i, "/a"), "", false))
		if err != nil {
			t.Fatal(err)
		}
		v.Closed() // its route table stays for a while
	}
	if _, err := p.View(sidecar("another/a", "", false)); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("one more namespace: %v", err)
	}
	if _, err := p.View(sidecar("shop/a", "", true)); err != nil {
		t.Errorf("an authenticated client: %v", err)
	}
	p.pruneNamespaces(time.Now().Add(keepNamespace))
	if _, err := p.View(sidecar("another/a", "", false)); err != nil {
		t.Errorf("after the others have expired: %v", err)
	}
}

func TestNamespaceCannotUseUpTheSocketPathsOfAnother(t *testing.T) {
	p := newSyncedPublisher(t)
	for i := range maxUnknownSockets {
		_, _ = p.View(sidecar("tenant/a", fmt.Sprint("/tenant/", i), true))
	}
	if v, _ := p.View(sidecar("shop/a", "/shop", true)); v.Fallback != xds.FallbackScope("shop", "/shop") {
		t.Errorf("got the placeholders %s", v.Fallback)
	}
}
