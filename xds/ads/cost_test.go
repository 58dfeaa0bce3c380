package ads_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/testing/measure"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// rawClient acknowledges each response, and passes it on without storing it.
type rawClient struct {
	conn interface{ Close() error }
	got  chan *discovery.DeltaDiscoveryResponse
}

// connectRaw subscribes to all clusters and to the named CLAs, and returns when all have
// arrived.
func (w *testServer) connectRaw(names []string, opts ...grpc.DialOption) *rawClient {
	w.t.Helper()
	conn, err := client.Dial(w.path, append([]grpc.DialOption{w.dialer}, opts...)...)
	if err != nil {
		w.t.Fatal(err)
	}
	stream, err := discovery.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(w.ctx)
	if err != nil {
		w.t.Fatal(err)
	}
	f := &rawClient{conn: conn, got: make(chan *discovery.DeltaDiscoveryResponse, 16)}
	ended := make(chan struct{})
	w.t.Cleanup(func() { _ = conn.Close(); <-ended })
	_ = stream.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: cds.URL(), Node: &corev3.Node{Id: "prod/a-1"}})
	_ = stream.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: eds.URL(), ResourceNamesSubscribe: names})
	go func() {
		defer close(ended)
		for {
			r, err := stream.Recv()
			if err != nil {
				return
			}
			_ = stream.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: r.GetTypeUrl(), ResponseNonce: r.GetNonce()})
			f.got <- r
		}
	}()
	for n := 0; n < 2*len(names); {
		select {
		case r := <-f.got:
			n += len(r.GetResources())
		case <-ended:
			w.t.Fatalf("the stream ended after %d of %d resources", n, 2*len(names))
		}
	}
	return f
}

// The cost must not depend on the number of resources.
func TestOneChangeIsOneResourceForEachSubscriber(t *testing.T) {
	streams := 110
	if testing.Short() {
		streams = 20
	}
	w := newReadyServer(t)
	names := numberedNames(1000)
	for _, n := range names {
		w.set(cluster(n, 1), cla(n, 1))
	}
	clients := make([]*rawClient, streams)
	for i := range clients {
		clients[i] = w.connectRaw(names)
	}
	round := func(rev int) {
		changed := cla(names[42], rev)
		w.set(changed)
		for _, f := range clients {
			r := <-f.got
			if len(r.GetResources()) != 1 || r.GetResources()[0].GetVersion() != changed.Version || r.GetTypeUrl() != xds.Endpoint.URL() {
				t.Fatalf("got %d %s resources", len(r.GetResources()), r.GetTypeUrl())
			}
		}
	}
	round(2)
	const rounds = 5
	before := measure.Allocated()
	for rev := 3; rev < 3+rounds; rev++ {
		round(rev)
	}
	after := measure.Allocated()
	// This is an upper bound, because it includes the clients. The race detector empties pools at random.
	if per := (after - before) / rounds; per > 2<<20 && !raceEnabled {
		t.Fatalf("%d bytes allocated for one change", per)
	}
	for _, f := range clients {
		select {
		case r := <-f.got:
			t.Fatalf("one more response: %s", r.GetTypeUrl())
		default:
		}
	}
}

// The limit is the size of the CLA, its name and 200 bytes, with all framing.
func TestOneChangeIsOneCLAAndFewBytesOnTheWire(t *testing.T) {
	const name, changes = "prod/company.v1.Users", 500
	w := newReadyServer(t, cluster(name, 1), cla(name, 1))
	var read atomic.Int64
	f := w.connectRaw([]string{name},
		// With fixed windows, as in Envoy, gRPC sends no pings to measure them.
		grpc.WithStaticStreamWindowSize(16<<20), grpc.WithStaticConnWindowSize(16<<20),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			var d net.Dialer
			conn, err := d.DialContext(ctx, "unix", w.path)
			return countedConn{conn, &read}, err
		}))
	round := func(rev int) *xds.Resource {
		changed := cla(name, rev)
		w.set(changed)
		r := <-f.got
		if more := proto.Size(r) - len(changed.Body.GetValue()); more > 200 {
			t.Fatalf("a response is %d bytes longer than its CLA", more)
		}
		return changed
	}
	round(2)
	before := read.Load()
	expected := 0
	for rev := 3; rev < 3+changes; rev++ {
		expected += len(round(rev).Body.GetValue()) + len(name) + 200
	}
	if got := int(read.Load() - before); got > expected {
		t.Fatalf("%d changes are %d bytes, want at most %d", changes, got, expected)
	}
}

type countedConn struct {
	net.Conn
	read *atomic.Int64
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.read.Add(int64(n))
	return n, err
}

func TestClientThatNeverReadsDoesNotDelayOthers(t *testing.T) {
	w := newReadyServer(t)
	names := numberedNames(2000)
	for _, n := range names {
		w.set(cluster(n, 1), cla(n, 1))
	}
	conn, err := client.Dial(w.path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	stuck, err := discovery.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(w.ctx)
	if err != nil {
		t.Fatal(err)
	}
	_ = stuck.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: cds.URL(), Node: &corev3.Node{Id: "prod/stuck"}})
	_ = stuck.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: eds.URL(), ResourceNamesSubscribe: names})
	w.waitFor("the stuck client was sent something", func() bool {
		c := w.server.Clients()
		return len(c) == 1 && c[0].Types["eds"].Sent != ""
	})
	f := w.connectRaw(names)
	for rev := 2; rev < 200; rev++ {
		w.set(cla(names[7], rev))
		if r := <-f.got; len(r.GetResources()) != 1 {
			t.Fatalf("got %d resources", len(r.GetResources()))
		}
	}
}

func TestIdleStreamStateIsSmall(t *testing.T) {
	w := newReadyServer(t)
	names := numberedNames(10_000)
	for _, n := range names {
		w.set(cluster(n, 1), cla(n, 1))
	}
	w.connectRaw(names)
	before := measure.Heap()
	const n = 5
	for range n {
		w.connectRaw(names)
	}
	after := measure.Heap()
	// This includes the client and the connection.
	if per := (int64(after) - int64(before)) / n; per > 300<<10 {
		t.Fatalf("%d bytes for each stream", per)
	}
}

// lengthCodec decodes only the length of each message.
type lengthCodec struct{}

func (lengthCodec) Name() string { return "proto" }

func (lengthCodec) Marshal(v any) (mem.BufferSlice, error) {
	b, err := proto.Marshal(v.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(b)}, err
}

func (lengthCodec) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*int) = data.Len()
	return nil
}

// istio#35263: thousands of proxies connecting simultaneously made the control plane run out of memory. Allocations
// must be bounded by the bytes sent, counted once for the server and once for the clients.
func TestFiveHundredClientsAtOnceAreAnsweredInBoundedMemory(t *testing.T) {
	clients, each := 500, uint64(400<<10)
	if testing.Short() {
		clients = 50
	}
	w := newReadyServer(t)
	names := numberedNames(1000)
	size := 0
	for _, n := range names {
		c, e := cluster(n, 1), cla(n, 1)
		size += len(c.Delta) + len(e.Delta)
		w.set(c, e)
	}
	before := measure.Allocated()
	answered := make(chan error, clients)
	for i := range clients {
		conn, err := client.Dial(w.path, grpc.WithDefaultCallOptions(grpc.ForceCodecV2(lengthCodec{})),
			grpc.WithStaticStreamWindowSize(16<<20), grpc.WithStaticConnWindowSize(16<<20))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		go func() { answered <- askAll(w.ctx, conn, fmt.Sprint("prod/crowd-", i), names, size) }()
	}
	for range clients {
		if err := <-answered; err != nil {
			t.Fatal(err)
		}
	}
	after := measure.Allocated()
	if got := len(w.server.Clients()); got != clients {
		t.Errorf("%d clients are connected, want %d", got, clients)
	}
	// With the race detector, pools are emptied at random.
	if per := (after - before) / uint64(clients); per > uint64(size)+each && !raceEnabled {
		t.Errorf("%d bytes allocated for each client, which was sent %d", per, size)
	}
}

// askAll subscribes to all names and returns when size bytes have arrived.
func askAll(ctx context.Context, conn *grpc.ClientConn, id string, names []string, size int) error {
	s, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true},
		discovery.AggregatedDiscoveryService_DeltaAggregatedResources_FullMethodName)
	if err != nil {
		return err
	}
	for _, r := range []*discovery.DeltaDiscoveryRequest{
		{TypeUrl: cds.URL(), Node: &corev3.Node{Id: id}},
		{TypeUrl: eds.URL(), ResourceNamesSubscribe: names},
	} {
		if err := s.SendMsg(r); err != nil {
			return err
		}
	}
	for size > 0 {
		var n int
		if err := s.RecvMsg(&n); err != nil {
			return fmt.Errorf("%s, of which %d bytes have not come: %w", id, size, err)
		}
		size -= n
	}
	return nil
}

// Clients of different namespaces subscribe to long lists at the same time, which differ in one
// resource. They must not get each other's cached response.
func TestLongListsHoldWhatTheirClientMaySee(t *testing.T) {
	w := newTestServer(t, ads.Options{View: func(in ads.ClientInfo) (ads.View, error) {
		n := in.Node
		return ads.View{Scopes: []xds.Scope{xds.NamespaceScope(n.GetId()[:1]), xds.Shared}}, nil
	}})
	w.server.SetReady()
	names := numberedNames(300)
	own := cla(names[200], 2) // the only difference between the namespaces
	own.Scope = xds.NamespaceScope("b")
	want := map[string]map[string][]byte{"a": {}, "b": {}}
	for _, n := range names {
		r := cla(n, 1)
		w.set(r)
		want["a"][n], want["b"][n] = r.Body.GetValue(), r.Body.GetValue()
	}
	w.set(own)
	want["b"][own.Name] = own.Body.GetValue()
	type subscriber struct {
		*stream
		namespace string
	}
	var all []subscriber
	for _, delta := range []bool{true, false} {
		for _, ns := range []string{"a", "b", "a", "b"} {
			s := w.connect(client.Options{Delta: delta, Node: &corev3.Node{Id: ns + "/pod"}})
			s.subscribe(eds, names...)
			all = append(all, subscriber{s, ns})
		}
	}
	for _, s := range all {
		r := s.next()
		if len(r.Resources) != len(names) {
			t.Fatalf("%s: %d resources, want %d", s.namespace, len(r.Resources), len(names))
		}
		for _, got := range r.Resources {
			if !bytes.Equal(got.Body.GetValue(), want[s.namespace][got.Name]) {
				t.Fatalf("%s: another client's %s", s.namespace, got.Name)
			}
		}
	}
}
