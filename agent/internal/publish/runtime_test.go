package publish_test

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// startPublisher returns a publisher, and a function that subscribes to the runtime of a pod in namespace shop.
func startPublisher(t *testing.T, directory *nodecache.Directory) (*publish.Publisher, func(string) *client.Stream) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	t.Cleanup(cancel)
	log := slog.New(slog.DiscardHandler)
	var publisher *publish.Publisher
	server := ads.New(ads.Options{View: func(c ads.ClientInfo) (ads.View, error) { return publisher.View(c) }})
	publisher, err := publish.New(publish.Options{
		Directory: directory, Store: kube.NewStore(directory, log), Server: server, Scheduler: schedule.New(schedule.Options{}),
		Dependencies: learn.New(nil, time.Now()), UnknownSocket: "/run/unknown.sock", Logger: log, Metrics: prometheus.NewRegistry(),
	}, resources.Options{})
	if err != nil {
		t.Fatal(err)
	}
	server.SetReady()
	socket := filepath.Join(t.TempDir(), "ads.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	g := ads.NewGRPCServer(server)
	served := make(chan struct{})
	go func() { _ = g.Serve(l); close(served) }()
	t.Cleanup(func() { g.Stop(); <-served })
	conn, err := client.Dial(socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return publisher, func(pod string) *client.Stream {
		s, err := client.Open(ctx, conn, client.Options{Delta: true, Node: &corev3.Node{Id: "shop/" + pod, UserAgentName: "envoy"}})
		if err == nil {
			err = s.Subscribe(xds.Runtime, callstats.RuntimeResource(pod))
		}
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
}

// receive decodes the next response, which must have one resource.
func receive[M proto.Message](t *testing.T, s *client.Stream, m M) M {
	t.Helper()
	r, ok := <-s.Responses()
	if !ok || len(r.Resources) != 1 {
		t.Fatalf("%+v, %v", r, s.Err())
	}
	if err := r.Resources[0].Body.UnmarshalTo(m); err != nil {
		t.Fatal(err)
	}
	return m
}

func expectRuntime(t *testing.T, s *client.Stream, want map[string]any) {
	t.Helper()
	if got := receive(t, s, &runtimev3.Runtime{}).GetLayer().AsMap(); !maps.Equal(got, want) {
		t.Fatalf("the runtime is %v, want %v", got, want)
	}
}

func TestSamplingSetsThePercentageAndTheSlowCalls(t *testing.T) {
	publisher, open := startPublisher(t, nodecache.New(nodecache.Options{}))
	web := open("web-1")
	expectRuntime(t, web, map[string]any{callstats.RuntimeTap: 0.0})
	publisher.SetSampling("shop/web-1", 5, 30*time.Millisecond)
	expectRuntime(t, web, map[string]any{
		callstats.RuntimeTap:      5.0,
		callstats.RuntimeSlowFrom: 30.0,
		callstats.RuntimeFastUpTo: 29.0,
	})
}

// A sidecar gets its runtime values immediately, is notified when it is tapped, and stays tapped across a reconnect.
// Sidecars of other pods are not notified.
func TestTapReachesOneSidecar(t *testing.T) {
	publisher, open := startPublisher(t, nodecache.New(nodecache.Options{}))
	expect := func(s *client.Stream, percent float64) {
		t.Helper()
		expectRuntime(t, s, map[string]any{callstats.RuntimeTap: percent})
	}
	web, cart := open("web-1"), open("cart-1")
	expect(web, 0)
	expect(cart, 0)
	publisher.SetTap("shop/web-1", true)
	expect(web, 100)
	web.Close()
	web = open("web-1")
	expect(web, 100)
	publisher.SetTap("shop/web-1", false)
	expect(web, 0)
	publisher.SetTap("shop/cart-1", true) // the first update for this sidecar since it connected
	expect(cart, 100)
	publisher.SetTap("shop/later-1", true)
	expect(open("later-1"), 100)
}
