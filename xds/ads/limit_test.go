package ads_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/measure"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// No client exceeds its own limit, but together they exceed the server-wide limit.
func TestLargestClientIsDisconnectedIfAllTogetherUseTooMuch(t *testing.T) {
	w, k, reg := newAuthenticatingServer(t, ads.Options{}, cluster("A", 1), cla("A", 1))
	k.setCaller(authenticatedCaller("prod/small"))
	f := w.connectRaw([]string{"A"})
	ask := func(pod string, mebibytes int) error {
		t.Helper()
		conn, err := client.Dial(w.path, w.dialer)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		s, err := discovery.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(w.ctx)
		if err != nil {
			t.Fatal(err)
		}
		names := make([]string, 256)
		for part := range mebibytes {
			for i := range names {
				names[i] = fmt.Sprint(part, i, strings.Repeat("x", 4<<10))
			}
			err := s.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: eds.URL(), Node: &corev3.Node{Id: pod}, ResourceNamesSubscribe: names})
			for got := 0; err == nil && got < len(names); {
				var r *discovery.DeltaDiscoveryResponse
				if r, err = s.Recv(); err == nil {
					got += len(r.GetRemovedResources())
					err = s.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: eds.URL(), ResponseNonce: r.GetNonce()})
				}
			}
			if err != nil {
				_, err = s.Recv()
				return err
			}
		}
		return nil
	}
	for i, mebibytes := range []int{15, 10, 10, 10, 10} {
		who := fmt.Sprintf("prod/many-%d", i)
		k.setCaller(authenticatedCaller(who))
		if err := ask(who, mebibytes); err != nil {
			t.Fatalf("%s, within what one and all may use: %v", who, err)
		}
	}
	k.setCaller(authenticatedCaller("prod/one-more"))
	if err := ask("prod/one-more", 12); err != nil {
		t.Errorf("a client that does not use the most: %v", err)
	}
	if n := metric(t, reg, "fingerpost_ads_disconnected_total", ""); n != 1 {
		t.Errorf("%v connections were closed, want that of the first client", n)
	}
	for _, c := range w.server.Clients() {
		if c.ID == "prod/many-0" {
			t.Error("the client that used the most is still there")
		}
	}
	k.setCaller(authenticatedCaller("prod/most"))
	if err := ask("prod/most", 16); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("the one that uses the most now: %v", err)
	}
	w.expectUpdates(f, "A", 2)
}

// Unauthenticated clients can send any node.id, so they are limited by network namespace.
func TestUnauthenticatedClientsOfOneNetworkShareALimit(t *testing.T) {
	w, k, _ := newAuthenticatingServer(t, ads.Options{}, cluster("c", 1))
	open := func(network uint64, ids int) (refused int) {
		t.Helper()
		who := unauthenticatedCaller("not known", false)
		who.Network = network
		k.setCaller(who)
		for i := 0; i < ids; i += 1000 { // streams of one connection
			conn, err := client.Dial(w.path, w.dialer)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { conn.Close() })
			for j := i; j < min(i+1000, ids); j++ {
				s, err := discovery.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(w.ctx)
				if err == nil {
					err = s.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: cds.URL(), Node: &corev3.Node{Id: fmt.Sprintf("prod/p%d", j)}})
				}
				if err == nil {
					_, err = s.Recv()
				}
				if status.Code(err) == codes.ResourceExhausted {
					refused++
				} else if err != nil {
					t.Fatal(err)
				}
			}
		}
		return refused
	}
	if n := open(7, 2060); n != 12 {
		t.Errorf("%d of 2,060 streams of one network are refused, want 12", n)
	}
	if n := open(8, 1); n != 0 {
		t.Error("another network was refused for it")
	}
}

// rawDelta opens a stream on a new connection. It never replies to responses.
func (w *testServer) rawDelta() discovery.AggregatedDiscoveryService_DeltaAggregatedResourcesClient {
	w.t.Helper()
	conn, err := client.Dial(w.path, w.dialer)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = conn.Close() })
	s, err := discovery.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(w.ctx)
	if err != nil {
		w.t.Fatal(err)
	}
	return s
}

// expectStatus checks the status that ends the stream.
func expectStatus(t *testing.T, s discovery.AggregatedDiscoveryService_DeltaAggregatedResourcesClient, code codes.Code, text string) {
	t.Helper()
	for {
		_, err := s.Recv()
		if err == nil {
			continue
		}
		if status.Code(err) != code || !strings.Contains(err.Error(), text) {
			t.Fatalf("got %v, want %v %q", err, code, text)
		}
		return
	}
}

func longNames(n, length int) []string {
	names := make([]string, n)
	pad := strings.Repeat("x", length)
	for i := range names {
		names[i] = fmt.Sprintf("%s%07d", pad, i)
	}
	return names
}

// expectUpdates checks that a client promptly receives each of 100 changes.
func (w *testServer) expectUpdates(f *rawClient, name string, from int) {
	w.t.Helper()
	for rev := from; rev < from+100; rev++ {
		w.set(cla(name, rev))
		if r := <-f.got; len(r.GetResources()) != 1 {
			w.t.Fatalf("got %d resources", len(r.GetResources()))
		}
	}
}

func TestClientWithTooManyNamesIsEndedWithAReason(t *testing.T) {
	w := newReadyServer(t, cluster("A", 1), cla("A", 1))
	f := w.connectRaw([]string{"A"})
	node := &corev3.Node{Id: "prod/greedy"}
	for name, row := range map[string]struct {
		requests []*discovery.DeltaDiscoveryRequest
		text     string
	}{
		"in one request":    {[]*discovery.DeltaDiscoveryRequest{{ResourceNamesSubscribe: longNames(150_000, 0)}}, "request: 150000, maximum is 131072"},
		"of great length":   {[]*discovery.DeltaDiscoveryRequest{{ResourceNamesSubscribe: longNames(7, 1<<20)}, {ResourceNamesSubscribe: longNames(7, 1<<20-1)}, {ResourceNamesSubscribe: longNames(7, 1<<20-2)}}, "subscriptions to nonexistent resources exceed the limit"},
		"one after another": {[]*discovery.DeltaDiscoveryRequest{{ResourceNamesSubscribe: longNames(100_000, 0)}, {ResourceNamesSubscribe: longNames(100_000, 1)}, {ResourceNamesSubscribe: longNames(100_000, 2)}}, "subscriptions to nonexistent resources exceed the limit"},
	} {
		t.Run(name, func(t *testing.T) {
			s := w.rawDelta()
			for i, r := range row.requests {
				r.TypeUrl = eds.URL()
				if i == 0 {
					r.Node = node
				}
				if s.Send(r) != nil {
					break // the next Recv returns the reason
				}
			}
			expectStatus(t, s, codes.ResourceExhausted, row.text)
		})
	}
	sotw := w.sotw()
	_ = sotw.SendSotW(eds, &discovery.DiscoveryRequest{ResourceNames: longNames(100_000, 0)})
	if err := sotw.endError(); status.Code(err) != codes.ResourceExhausted {
		t.Fatalf("got %v", err)
	}
	w.expectUpdates(f, "A", 2)
}

func TestHundredThousandNamesCostBoundedMemory(t *testing.T) {
	w := newReadyServer(t, cluster("A", 1), cla("A", 1))
	f := w.connectRaw([]string{"A"})
	before := measure.Heap()
	s := w.rawDelta()
	names := longNames(100_000, 20)
	if err := s.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: eds.URL(), Node: &corev3.Node{Id: "prod/greedy"}, ResourceNamesSubscribe: names}); err != nil {
		t.Fatal(err)
	}
	for left := len(names); left > 0; {
		r, err := s.Recv()
		if err != nil {
			t.Fatal(err)
		}
		left -= len(r.GetRemovedResources())
		if err := s.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: eds.URL(), ResponseNonce: r.GetNonce()}); err != nil {
			t.Fatal(err)
		}
		w.expectUpdates(f, "A", 2+left%1000)
	}
	// The number includes the client's copy of the names.
	if grown := int64(measure.Heap()) - int64(before); grown > 48<<20 {
		t.Fatalf("%d MiB for one client", grown>>20)
	}
	runtime.KeepAlive(names)
}

func TestLargeRequestIsRefusedByItsLength(t *testing.T) {
	w := newReadyServer(t, cluster("A", 1), cla("A", 1))
	f := w.connectRaw([]string{"A"})
	before := measure.Heap()
	for range 5 {
		s := w.rawDelta()
		_ = s.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: eds.URL(), ResponseNonce: strings.Repeat("x", 16<<20)})
		expectStatus(t, s, codes.ResourceExhausted, "larger than max")
	}
	w.expectUpdates(f, "A", 2)
	if grown := int64(measure.Heap()) - int64(before); grown > 32<<20 {
		t.Fatalf("%d MiB are kept", grown>>20)
	}
}

func TestNodeThatIsTooLargeIsRefused(t *testing.T) {
	w := newReadyServer(t)
	s := w.rawDelta()
	_ = s.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: cds.URL(), Node: &corev3.Node{Id: strings.Repeat("x", 2000)}})
	expectStatus(t, s, codes.InvalidArgument, "node.id is too long: 2000 bytes")
	s = w.rawDelta()
	_ = s.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: cds.URL(), Node: &corev3.Node{Id: "prod/a", Cluster: strings.Repeat("x", 2<<20)}})
	expectStatus(t, s, codes.InvalidArgument, "node is too large")
}

func TestThousandStreamsOfOneClientAreTooMany(t *testing.T) {
	w := newReadyServer(t, cluster("A", 1), cla("A", 1))
	f := w.connectRaw([]string{"A"})
	conn, err := client.Dial(w.path, w.dialer)
	if err != nil {
		t.Fatal(err)
	}
	refused := 0
	for range 1000 {
		s, err := discovery.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(w.ctx)
		if err != nil {
			t.Fatal(err)
		}
		_ = s.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: cds.URL(), Node: &corev3.Node{Id: "prod/many"}})
		if _, err := s.Recv(); status.Code(err) == codes.ResourceExhausted && strings.Contains(err.Error(), `client "prod/many" already has 512`) {
			refused++
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if refused != 1000-512 {
		t.Fatalf("%d of 1000 refused", refused)
	}
	w.expectUpdates(f, "A", 2)
	_ = conn.Close()
	w.waitFor("they are gone", func() bool { return len(w.server.Clients()) == 1 })
	again := w.connect(client.Options{Delta: true, Node: &corev3.Node{Id: "prod/many"}})
	again.subscribe(cds)
	again.expect(cds, "A")
}

func TestSlowClientIsShownAsSlow(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		reg := prometheus.NewRegistry()
		w := newTestServer(t, ads.Options{Grace: 20 * time.Millisecond, Registerer: reg})
		w.server.SetReady()
		names := numberedNames(3000)
		for _, n := range names {
			w.set(cluster(n, 1), cla(n, 1))
		}
		state := func(id string) string {
			for _, c := range w.server.Clients() {
				if c.ID == id {
					return c.State
				}
			}
			return "not connected"
		}
		f := w.connectRaw(names)
		s := w.connect(client.Options{Delta: true, Node: &corev3.Node{Id: "prod/silent"}, Reply: ignoring(cds)})
		s.subscribe(cds)
		s.next()
		w.waitFor("shown as silent", func() bool { return strings.Contains(state("prod/silent"), "has not acknowledged cds for") })
		if n := metric(t, reg, "fingerpost_ads_slow_streams", ""); n != 1 {
			t.Errorf("%v streams count as slow", n)
		}
		if err := s.Ack(cds, ""); err != nil {
			t.Fatal(err)
		}
		w.waitFor("shown as well", func() bool { return state("prod/silent") == "" })

		// This client does not read. Responses that gRPC has buffered for it are shown as unacknowledged.
		stuck := w.rawDelta()
		_ = stuck.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: cds.URL(), Node: &corev3.Node{Id: "prod/stuck"}})
		_ = stuck.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: eds.URL(), ResourceNamesSubscribe: names})
		w.waitFor("shown as stuck", func() bool {
			return strings.Contains(state("prod/stuck"), "not reading: ") || strings.Contains(state("prod/stuck"), "has not acknowledged")
		})
		w.expectUpdates(f, names[7], 2)
		if got := state("prod/a-1"); got != "" {
			t.Fatalf("another client is shown as %q", got)
		}
	})
}

// cilium#44543: a lost acknowledgement blocked the updater for hours.
func TestClientThatNeverAcknowledgesDoesNotDelayOthers(t *testing.T) {
	for _, delta := range []bool{true, false} {
		w := newReadyServer(t, cluster("A", 1), cla("A", 1))
		silent := w.connect(client.Options{Delta: delta, Node: &corev3.Node{Id: "prod/silent"}, Reply: func(client.Response) client.Reply { return client.Reply{Silent: true} }})
		silent.subscribe(cds)
		silent.expect(cds, "A")
		silent.subscribe(eds, "A")
		silent.expect(eds, "A")
		f := w.connectRaw([]string{"A"})
		w.expectUpdates(f, "A", 2)
		w.set(cluster("A", 2))
		if r := <-f.got; r.GetTypeUrl() != xds.Cluster.URL() {
			t.Fatalf("got %s", r.GetTypeUrl())
		}
		select {
		case r := <-silent.Responses():
			t.Fatalf("sent %s without an acknowledgement", r.Type)
		default:
		}
	}
}
