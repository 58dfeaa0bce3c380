package ads_test

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	cds = xds.Cluster
	eds = xds.Endpoint
	lds = xds.Listener
	rds = xds.Route
)

// patience is the overall test timeout. No test makes timing assertions against it.
const patience = time.Minute

// testServer is a server on a unix socket, which is in memory within [bubble.Run].
type testServer struct {
	t      testing.TB
	server *ads.Server
	path   string
	dialer grpc.DialOption
	conn   *grpc.ClientConn
	ctx    context.Context
}

func newTestServer(t testing.TB, opts ads.Options, server ...grpc.ServerOption) *testServer {
	t.Helper()
	w := &testServer{t: t, server: ads.New(opts), path: filepath.Join(t.TempDir(), "ads.sock")}
	l, err := bubble.Listen("unix", w.path)
	if err != nil {
		t.Fatal(err)
	}
	g := ads.NewGRPCServer(w.server, server...)
	served := make(chan struct{})
	go func() { defer close(served); _ = g.Serve(l) }()
	w.dialer = grpc.WithContextDialer(bubble.Dialer(l))
	if w.conn, err = client.Dial(w.path, w.dialer); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	w.ctx = ctx
	t.Cleanup(func() { cancel(); _ = w.conn.Close(); g.Stop(); <-served })
	return w
}

// newReadyServer returns a ready server with the resources.
func newReadyServer(t testing.TB, resources ...*xds.Resource) *testServer {
	w := newTestServer(t, ads.Options{})
	w.server.SetReady()
	w.set(resources...)
	return w
}

func (w *testServer) set(r ...*xds.Resource) { w.server.Publish(xds.Update{Set: r}) }

func (w *testServer) remove(r ...*xds.Resource) {
	var u xds.Update
	for _, r := range r {
		u.Remove = append(u.Remove, r.ID)
	}
	w.server.Publish(u)
}

func (w *testServer) setCompleteness(scope xds.Scope, e xds.Completeness) {
	w.server.Publish(xds.Update{Evidence: map[xds.Scope]xds.Completeness{scope: e}})
}

// stream is a client stream with assertion helpers.
type stream struct {
	*client.Stream
	w      *testServer
	fences int
}

func (w *testServer) connect(opts client.Options) *stream {
	w.t.Helper()
	if opts.Node == nil {
		opts.Node = &corev3.Node{Id: "prod/a-1"}
	}
	s, err := client.Open(w.ctx, w.conn, opts)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(s.Close)
	return &stream{Stream: s, w: w}
}

func (w *testServer) delta() *stream { w.t.Helper(); return w.connect(client.Options{Delta: true}) }
func (w *testServer) sotw() *stream  { w.t.Helper(); return w.connect(client.Options{}) }

func (s *stream) subscribe(t xds.Type, names ...string) {
	s.w.t.Helper()
	if err := s.Subscribe(t, names...); err != nil {
		s.w.t.Fatal(err)
	}
}

func (s *stream) unsubscribe(t xds.Type, names ...string) {
	s.w.t.Helper()
	if err := s.ChangeSubscription(t, nil, names); err != nil {
		s.w.t.Fatal(err)
	}
}

// next returns the next response.
func (s *stream) next() client.Response {
	s.w.t.Helper()
	r, err := s.Next(s.w.ctx)
	if err != nil {
		s.w.t.Fatalf("no response: %v", err)
	}
	seen := map[string]bool{}
	for _, n := range append(r.Names(), r.Removed...) {
		if seen[n] {
			s.w.t.Fatalf("%s response %s holds %q twice", r.Type, r.Nonce, n)
		}
		seen[n] = true
	}
	return r
}

// expect checks the names in the next response. Names of removed resources begin with "-".
func (s *stream) expect(t xds.Type, names ...string) client.Response {
	s.w.t.Helper()
	r := s.next()
	got := r.Names()
	for _, n := range r.Removed {
		got = append(got, "-"+n)
	}
	slices.Sort(got)
	slices.Sort(names)
	if r.Type != t || !slices.Equal(got, names) {
		s.w.t.Fatalf("got %s %q, want %s %q", r.Type, got, t, names)
	}
	return r
}

// expectNothing checks that no response is pending: the next response must be to a new request.
func (s *stream) expectNothing() {
	s.w.t.Helper()
	s.fences++
	name := fmt.Sprintf("fence-%d", s.fences)
	s.w.set(route(name, 1))
	s.subscribe(rds, name)
	s.expect(rds, name)
}

// endError returns the error that ends the stream.
func (s *stream) endError() error {
	s.w.t.Helper()
	for {
		if _, err := s.Next(s.w.ctx); err != nil {
			return err
		}
	}
}

// waitFor waits until a condition holds.
func (w *testServer) waitFor(what string, ok func() bool) {
	w.t.Helper()
	bubble.Settle()
	rig.Until(w.t, patience, what, ok)
}

func in(scope xds.Scope, r *xds.Resource) *xds.Resource {
	c := *r
	c.Scope = scope
	return &c
}

func resource(t xds.Type, name string, m proto.Message) *xds.Resource {
	r, err := xds.NewResource(xds.ID{Type: t, Name: name}, m)
	if err != nil {
		panic(err)
	}
	return r
}

func cluster(name string, rev int) *xds.Resource {
	return resource(cds, name, &clusterv3.Cluster{Name: name, AltStatName: fmt.Sprint(rev)})
}

func cla(name string, rev int) *xds.Resource {
	return resource(eds, name, &endpointv3.ClusterLoadAssignment{ClusterName: name,
		Policy: &endpointv3.ClusterLoadAssignment_Policy{OverprovisioningFactor: wrapperspb.UInt32(uint32(rev))}})
}

func listener(name string, rev int) *xds.Resource {
	return resource(lds, name, &listenerv3.Listener{Name: name, StatPrefix: fmt.Sprint(rev)})
}

func route(name string, rev int) *xds.Resource {
	return resource(rds, name, &routev3.RouteConfiguration{Name: name, MaxDirectResponseBodySizeBytes: wrapperspb.UInt32(uint32(rev))})
}

func values(name string, rev int) *xds.Resource {
	return resource(xds.Runtime, name, &runtimev3.Runtime{Name: name, Layer: &structpb.Struct{Fields: map[string]*structpb.Value{
		"rev": structpb.NewNumberValue(float64(rev)),
	}}})
}

func of(t xds.Type, name string, rev int) *xds.Resource {
	return [...]func(string, int) *xds.Resource{cluster, cla, listener, route, values}[t](name, rev)
}
