package ads_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// fakeAuthenticator returns the same caller for every connection.
type fakeAuthenticator struct {
	who   atomic.Pointer[ads.Caller]
	asked atomic.Int64
}

func (k *fakeAuthenticator) Prove(net.Conn) ads.Caller { k.asked.Add(1); return *k.who.Load() }

func (k *fakeAuthenticator) setCaller(c ads.Caller) { k.who.Store(&c) }

func authenticatedCaller(name string) ads.Caller {
	return ads.Caller{Identity: ads.Identity{Pod: name, Method: "netns"}}
}

func unauthenticatedCaller(reason string, pending bool) ads.Caller {
	return ads.Caller{Identity: ads.Identity{Method: "none", Reason: reason}, Pending: pending}
}

// newAuthenticatingServer returns a ready server whose clients see the scope of their node's
// namespace.
func newAuthenticatingServer(t *testing.T, o ads.Options, r ...*xds.Resource) (*testServer, *fakeAuthenticator, *prometheus.Registry) {
	k, reg := &fakeAuthenticator{}, prometheus.NewRegistry()
	o.View = func(in ads.ClientInfo) (ads.View, error) {
		n := in.Node
		namespace, _, _ := strings.Cut(n.GetId(), "/")
		return ads.View{Scopes: []xds.Scope{xds.NamespaceScope(namespace), xds.Shared}}, nil
	}
	o.Registerer = reg
	w := newTestServer(t, o, grpc.Creds(ads.Credentials(k)))
	w.server.SetReady()
	w.set(r...)
	return w, k, reg
}

// connectAs opens a stream on a new connection, with id as node.id.
func (w *testServer) connectAs(id string, nack ...string) *stream {
	w.t.Helper()
	reply := func(client.Response) client.Reply { return client.Reply{Nack: strings.Join(nack, "")} }
	conn, err := client.Dial(w.path)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { conn.Close() })
	s, err := client.Open(w.ctx, conn, client.Options{Delta: true, Node: &corev3.Node{Id: id}, Reply: reply})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(s.Close)
	return &stream{Stream: s, w: w}
}

func TestAuthenticatedPodDecidesWhatTheClientSees(t *testing.T) {
	var refused []string
	w, k, reg := newAuthenticatingServer(t, ads.Options{
		Pod:     func(n *corev3.Node) string { return n.GetId() },
		Refused: func(r ads.Refusal) { refused = append(refused, r.Node.GetId()) },
	}, in(xds.NamespaceScope("prod"), cluster("prod-only", 1)), in(xds.NamespaceScope("test"), cluster("test-only", 1)))
	k.setCaller(authenticatedCaller("prod/a"))
	honest := w.connectAs("prod/a")
	honest.subscribe(cds)
	honest.expect(cds, "prod-only")
	liar := w.connectAs("test/b", "no")
	liar.subscribe(cds)
	liar.expect(cds, "prod-only")
	w.waitFor("refused", func() bool {
		return len(w.server.Holdings("prod/a", cds, "prod-only")) == 2 && metric(t, reg, "fingerpost_ads_nacks_total", "cds") == 1
	})
	for _, c := range w.server.Clients() {
		want := ads.Identity{Pod: "prod/a", Method: "netns"}
		if c.ID == "test/b" {
			want.Reason = `node.id "test/b" does not match the authenticated pod`
		}
		if c.Pod != "prod/a" || c.Identity != want {
			t.Errorf("%s: pod %s, %+v", c.ID, c.Pod, c.Identity)
		}
	}
	if n := metric(t, reg, "fingerpost_ads_identity_mismatches_total", ""); n != 1 {
		t.Errorf("%v mismatches", n)
	}
	if n := metric(t, reg, "fingerpost_ads_callers_total", "netns"); n != 2 {
		t.Errorf("%v authenticated", n)
	}
	liar.Close()
	honest.Close()
	w.waitFor("gone", func() bool { return len(w.server.Clients()) == 0 })
	if len(refused) != 1 || refused[0] != "prod/a" {
		t.Errorf("refusals of %q", refused)
	}
	k.setCaller(unauthenticatedCaller("no link", false))
	claims := w.connectAs("test/b")
	claims.subscribe(cds)
	claims.expect(cds, "test-only")
	if c := w.server.Clients()[0]; c.Identity != (ads.Identity{Method: "none", Reason: "no link"}) || c.ID != "test/b" {
		t.Errorf("%+v", c)
	}
}

func TestUnauthenticatedClientsAreRefusedWithRequireIdentity(t *testing.T) {
	w, k, reg := newAuthenticatingServer(t, ads.Options{RequireIdentity: true, IdentityWait: 20 * time.Millisecond}, cluster("c", 1))
	for _, test := range []struct {
		who  ads.Caller
		code codes.Code
	}{
		{unauthenticatedCaller("no such link", false), codes.Unauthenticated},
		{unauthenticatedCaller("no such pod yet", true), codes.Unavailable},
	} {
		k.setCaller(test.who)
		s := w.connectAs("prod/a")
		s.subscribe(cds)
		if err := s.endError(); status.Code(err) != test.code || !strings.Contains(err.Error(), test.who.Reason) || !strings.Contains(err.Error(), "--require-identity") {
			t.Errorf("%v, want %v", err, test.code)
		}
	}
	if n := metric(t, reg, "fingerpost_ads_identity_refused_total", ""); n != 2 {
		t.Errorf("%v refused", n)
	}
	operator := unauthenticatedCaller("the caller is on the host network", false)
	operator.Operator = true
	for _, who := range []ads.Caller{authenticatedCaller("prod/a"), operator} {
		k.setCaller(who)
		s := w.connectAs("prod/a")
		s.subscribe(cds)
		s.expect(cds, "c")
	}
}

// After a reboot during an API server outage, a pod's status has the address of its earlier sandbox.
func TestPodWithAnOutdatedAddressMayNameOnlyItself(t *testing.T) {
	w, k, _ := newAuthenticatingServer(t, ads.Options{RequireIdentity: true, IdentityWait: 20 * time.Millisecond}, cluster("c", 1))
	who := unauthenticatedCaller("another address", true)
	who.ProcessOf = "prod/a"
	k.setCaller(who)
	s := w.connectAs("bank/b")
	s.subscribe(cds)
	if err := s.endError(); status.Code(err) != codes.Unavailable {
		t.Errorf("as another pod: %v", err)
	}
	s = w.connectAs("prod/a")
	s.subscribe(cds)
	s.expect(cds, "c")
}

// spiffe/spire#462, #3092: a client connected before its pod was known. Without
// --require-identity it waits for a limited time.
func TestClientWaitsUntilItsPodIsKnown(t *testing.T) {
	w, k, _ := newAuthenticatingServer(t, ads.Options{RequireIdentity: true, IdentityWait: time.Hour}, in(xds.NamespaceScope("prod"), cluster("c", 1)))
	k.setCaller(unauthenticatedCaller("no such pod yet", true))
	s := w.connectAs("whatever/x")
	s.subscribe(cds)
	w.waitFor("asked for", func() bool { return k.asked.Load() > 2 })
	k.setCaller(authenticatedCaller("prod/a"))
	s.expect(cds, "c")
	w, k, _ = newAuthenticatingServer(t, ads.Options{IdentityWait: 20 * time.Millisecond}, cluster("c", 1))
	k.setCaller(unauthenticatedCaller("no such pod yet", true))
	s = w.connectAs("prod/a")
	s.subscribe(cds)
	s.expect(cds, "c")
	// The client must reconnect, because its view is chosen when a stream starts.
	k.setCaller(authenticatedCaller("prod/a"))
	if err := s.endError(); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "reconnect") {
		t.Error(err)
	}
	// A client that disconnects while waiting leaks nothing (see TestMain).
	w, k, _ = newAuthenticatingServer(t, ads.Options{IdentityWait: time.Hour}, cluster("c", 1))
	k.setCaller(unauthenticatedCaller("no such pod yet", true))
	s = w.connectAs("prod/a")
	s.subscribe(cds)
	s.Close()
}

func TestClientWaitsForItsPodWhileTheServerIsNotReady(t *testing.T) {
	k := &fakeAuthenticator{}
	k.setCaller(unauthenticatedCaller("no such pod yet", true))
	w := newTestServer(t, ads.Options{IdentityWait: time.Millisecond, HoldLimit: time.Hour}, grpc.Creds(ads.Credentials(k)))
	w.set(cluster("c", 1))
	s := w.connectAs("prod/a")
	s.subscribe(cds)
	// A ready server would have stopped waiting.
	w.waitFor("asked for", func() bool { return k.asked.Load() > 4 })
	k.setCaller(authenticatedCaller("prod/b"))
	w.waitFor("identified", func() bool { return len(w.server.Clients()) == 1 })
	w.server.SetReady()
	s.expect(cds, "c")
	if c := w.server.Clients()[0]; c.Identity.Pod != "prod/b" {
		t.Errorf("%+v", c)
	}
	w = newTestServer(t, ads.Options{HoldLimit: 30 * time.Millisecond}, grpc.Creds(ads.Credentials(k)))
	k.setCaller(unauthenticatedCaller("no such pod yet", true))
	s = w.connectAs("prod/a")
	s.subscribe(cds)
	if err := s.endError(); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "still starting") {
		t.Error(err)
	}
}

// A client can neither consume another pod's limits by claiming its name, nor raise its own by using more names.
func TestLimitsApplyToTheAuthenticatedPod(t *testing.T) {
	w, k, _ := newAuthenticatingServer(t, ads.Options{}, cluster("c", 1))
	exhausted := func(ids func(int) string, n int) int {
		t.Helper()
		conn, err := client.Dial(w.path)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		refused := 0
		for i := range n {
			g, err := discovery.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(w.ctx)
			if err == nil {
				err = g.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: cds.URL(), Node: &corev3.Node{Id: ids(i)}})
			}
			if err == nil {
				_, err = g.Recv()
			}
			if status.Code(err) == codes.ResourceExhausted {
				refused++
			} else if err != nil {
				t.Fatal(err)
			}
		}
		return refused
	}
	k.setCaller(unauthenticatedCaller("no link", false))
	if n := exhausted(func(int) string { return "prod/a" }, 520); n != 8 {
		t.Errorf("%d of 520 streams of one claim refused", n)
	}
	k.setCaller(authenticatedCaller("prod/a"))
	if n := exhausted(func(i int) string { return strings.Repeat("x", i+1) }, 520); n != 8 {
		t.Errorf("%d of 520 streams of one pod refused", n)
	}
	k.setCaller(authenticatedCaller("prod/b"))
	if n := exhausted(func(int) string { return "prod/a" }, 1); n != 0 {
		t.Error("another pod was refused for it")
	}
}

// Streams count toward the rate limit even after they have ended.
func TestRateOfNewStreamsIsLimited(t *testing.T) {
	w, k, _ := newAuthenticatingServer(t, ads.Options{}, cluster("c", 1))
	k.setCaller(authenticatedCaller("prod/a"))
	open := func() error {
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		g, err := discovery.NewAggregatedDiscoveryServiceClient(w.conn).DeltaAggregatedResources(ctx)
		if err == nil {
			err = g.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: cds.URL(), Node: &corev3.Node{Id: "prod/a"}})
		}
		if err == nil {
			_, err = g.Recv()
		}
		return err
	}
	opened := 0
	for {
		err := open()
		if status.Code(err) == codes.ResourceExhausted && strings.Contains(err.Error(), "limit of 50 new streams per second") {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		opened++
	}
	if opened < 1024 {
		t.Errorf("refused after %d", opened)
	}
	w.waitFor("one more", func() bool { return open() == nil })
}

func TestBearerTokenNeedsOneHeaderWithTheScheme(t *testing.T) {
	for _, row := range []struct {
		headers []string
		want    string
	}{
		{[]string{"Bearer a "}, "a"},
		{nil, ""},
		{[]string{"a"}, ""},
		{[]string{"Bearer a", "Bearer b"}, ""},
	} {
		ctx := metadata.NewIncomingContext(t.Context(), metadata.MD{"authorization": row.headers})
		if got := ads.BearerToken(ctx); got != row.want {
			t.Errorf("%q: got %q, want %q", row.headers, got, row.want)
		}
	}
}
