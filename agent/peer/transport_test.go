package peer_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/fingerpost/fingerpost/agent/peer"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A caller without an agent's key is rejected.
func TestUnknownCallerIsRefused(t *testing.T) {
	a := start(t, "n0")
	a.exchange.SetMembers(members([]*agent{a}))
	l := newMaliciousPeer(t, "n0") // the name is free to choose
	for name, config := range map[string]*tls.Config{
		"another key":    {Certificates: l.config.Certificates, InsecureSkipVerify: true},
		"no certificate": {InsecureSkipVerify: true},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := grpc.NewClient(a.address.String(), grpc.WithTransportCredentials(credentials.NewTLS(config)))
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			resp, err := peerv1.NewPeerServiceClient(c).Fetch(t.Context(), &peerv1.FetchRequest{Owners: []*peerv1.OwnerKey{{Uid: "a"}}})
			if err == nil {
				t.Errorf("answer %v", resp)
			}
		})
	}
	if a.rejected(t, "unknown-key") == 0 {
		t.Error("no rejection was counted")
	}
}

// A key that was removed from the members is rejected, even on an open connection.
func TestRemovedKeyIsRefusedAtOnce(t *testing.T) {
	a := start(t, "n0")
	l := newMaliciousPeer(t, "n1")
	a.exchange.SetMembers([]peer.Member{a.member(), l.member()})
	c, err := grpc.NewClient(a.address.String(), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{
		Certificates: l.config.Certificates, InsecureSkipVerify: true,
	})))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ask := func() error {
		_, err := peerv1.NewPeerServiceClient(c).Fetch(t.Context(), &peerv1.FetchRequest{Owners: []*peerv1.OwnerKey{{Uid: "a"}}})
		return err
	}
	if err := ask(); err != nil {
		t.Fatal(err)
	}
	a.exchange.SetMembers([]peer.Member{a.member()})
	if err := ask(); err == nil {
		t.Error("it was answered")
	}
}

// Records from another server that listens on an agent's address are rejected.
func TestServerWithAnotherKeyIsNotTrusted(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a := start(t, "n0")
		l := newMaliciousPeer(t, "n1")
		l.sync = func(st syncStream) error {
			t.Error("the other server got a stream")
			return sendMessages(records(l.sign(forgedStatement(key("a"), "n1"))))(st)
		}
		l.listen(t)
		m := l.member()
		m.Keys = []peer.Fingerprint{newMaliciousPeer(t, "n1").key()}
		applyPods([]*agent{a}, pod("a", "n1", serve(t, "pkg.A")))
		a.exchange.SetMembers([]peer.Member{a.member(), m})
		rig.Until(t, testTimeout, "the other server is counted", func() bool { return a.rejected(t, "unknown-key") > 0 })
		if o := a.dir.Owner(key("a")); o.Info != nil {
			t.Errorf("owner %+v", o)
		}
	})
}

// Records from a Fetch are validated like records from a stream.
func TestForgedAnswersToAFetchChangeNothing(t *testing.T) {
	for name, tc := range map[string]struct {
		fetch  func(*maliciousPeer) (*peerv1.FetchResponse, error)
		reason string
	}{
		"another owner": {func(l *maliciousPeer) (*peerv1.FetchResponse, error) {
			return &peerv1.FetchResponse{Results: []*peerv1.FetchResult{{
				Owner: &peerv1.OwnerKey{Uid: "b", Revision: "1"}, Verdict: peerv1.Verdict_VERDICT_RECORD, Record: l.sign(forgedStatement(key("b"), "n1")),
			}}}, nil
		}, "unasked"},
		"record of another owner": {func(l *maliciousPeer) (*peerv1.FetchResponse, error) {
			return &peerv1.FetchResponse{Results: []*peerv1.FetchResult{{
				Owner: &peerv1.OwnerKey{Uid: "a", Revision: "1"}, Verdict: peerv1.Verdict_VERDICT_RECORD, Record: l.sign(forgedStatement(key("b"), "n1")),
			}}}, nil
		}, "not-hosted"},
		"8 MB": {func(*maliciousPeer) (*peerv1.FetchResponse, error) {
			return &peerv1.FetchResponse{Files: []*peerv1.File{{Content: make([]byte, 8<<20)}}}, nil
		}, "too-much"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				a := start(t, "n0")
				l := newMaliciousPeer(t, "n1")
				l.fetch = func(context.Context, *peerv1.FetchRequest) (*peerv1.FetchResponse, error) { return tc.fetch(l) }
				l.sync = sendMessages(&peerv1.SyncResponse{Complete: true})
				l.listen(t)
				applyPods([]*agent{a}, pod("a", "n1", serve(t, "pkg.A")), pod("b", "n2", serve(t, "pkg.B")))
				a.exchange.SetMembers([]peer.Member{a.member(), l.member()})
				rig.Until(t, testTimeout, "rejected as "+tc.reason, func() bool {
					a.exchange.Want(key("a"))
					return a.rejected(t, tc.reason) > 0
				})
				for _, owner := range []string{"a", "b"} {
					if o := a.dir.Owner(key(owner)); o.Info != nil {
						t.Errorf("owner %+v", o)
					}
				}
			})
		})
	}
}

// freezableNetwork is a network of pipes that can be cut without either side noticing.
type freezableNetwork struct {
	l *bubble.PipeListener

	// mu guards the field below.
	mu  sync.Mutex
	cut chan struct{} // closed: all connections are cut
}

func (w *freezableNetwork) dial(ctx context.Context, _ string) (net.Conn, error) {
	w.mu.Lock()
	cut := w.cut
	w.mu.Unlock()
	select {
	case <-cut:
		<-ctx.Done()
		return nil, ctx.Err()
	default:
	}
	a, b := net.Pipe()
	if err := w.l.Offer(ctx, &freezableConn{Conn: b, cut: cut, closed: make(chan struct{})}); err != nil {
		return nil, err
	}
	return &freezableConn{Conn: a, cut: cut, closed: make(chan struct{})}, nil
}

// freezableConn discards writes once it is cut, and blocks reads, even if the other side is
// closed.
type freezableConn struct {
	net.Conn
	cut    chan struct{}
	closed chan struct{} // on this side
	once   sync.Once
}

func (h *freezableConn) Close() error {
	h.once.Do(func() { close(h.closed) })
	return h.Conn.Close()
}

func (h *freezableConn) Write(b []byte) (int, error) {
	select {
	case <-h.cut:
		return len(b), nil
	default:
		return h.Conn.Write(b)
	}
}

func (h *freezableConn) Read(b []byte) (int, error) {
	n, err := h.Conn.Read(b)
	select {
	case <-h.cut:
		<-h.closed
		return 0, net.ErrClosed
	default:
		return n, err
	}
}

// istio#57064, gateway#1746: half-open connections stayed for days. Here both sides close them
// in less than a minute.
func TestHalfOpenConnectionIsClosedWithinAMinute(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		addr := &net.UnixAddr{Name: "pipe"}
		w := &freezableNetwork{l: bubble.NewPipeListener(addr), cut: make(chan struct{})}
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		var xs []*peer.Exchange
		var ms []peer.Member
		for n := range 2 {
			node := fmt.Sprint("n", n)
			id, err := peer.NewIdentity(node)
			if err != nil {
				t.Fatal(err)
			}
			tr := peer.NewTransport(id, nil)
			tr.DialBy(w.dial)
			sched := schedule.New(schedule.Options{})
			x := peer.New(peer.Options{
				Node: node, Directory: peer.WrapDirectory(nodecache.New(nodecache.Options{})), Identity: id, Network: tr, Scheduler: sched,
			})
			x.Attach(&collector{m: &memoryAgent{}})
			running.Go(func() { sched.Run(ctx) })
			xs = append(xs, x)
			ms = append(ms, peer.Member{Node: node, Keys: []peer.Fingerprint{id.Fingerprint()}})
			if n == 0 {
				running.Go(func() { _ = tr.Serve(ctx, w.l, x) })
			} else {
				running.Go(func() { x.Run(ctx) }) // only this side opens a stream
				defer func() { _ = tr.Serve(ctx, bubble.NewPipeListener(addr), x) }()
			}
		}
		for _, x := range xs {
			x.SetMembers(ms)
		}
		time.Sleep(5 * time.Second)
		open := func() (client, server bool) {
			return xs[1].Status()[0].State == peer.StateConnected, xs[0].Status()[1].Serving
		}
		if c, s := open(); !c || !s {
			t.Fatalf("open: %v, %v", c, s)
		}
		time.Sleep(3 * time.Minute) // a connection without messages stays open
		if c, s := open(); !c || !s {
			t.Fatalf("still open: %v, %v", c, s)
		}
		close(w.cut)
		time.Sleep(time.Minute)
		if c, s := open(); c || s {
			t.Errorf("after a minute: open at the client %v, at the server %v", c, s)
		}
		cancel()
		running.Wait()
	})
}

// A client without a key gets few connections, and does not block the agents.
func TestUnauthenticatedConnectionsAreLimited(t *testing.T) {
	a := start(t, "n0")
	l := newMaliciousPeer(t, "n1")
	a.exchange.SetMembers([]peer.Member{a.member(), l.member()})
	from := func(address string) *net.Dialer {
		return &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
	}
	for range 100 {
		c, err := from("127.0.0.9").DialContext(t.Context(), "tcp", a.address.String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	rig.Until(t, testTimeout, "the others are closed", func() bool { return a.rejected(t, "too-many-connections") == 100-8 })
	c, err := grpc.NewClient("passthrough:///"+a.address.String(),
		grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{Certificates: l.config.Certificates, InsecureSkipVerify: true})),
		grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
			return from("127.0.0.10").DialContext(ctx, "tcp", to)
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := peerv1.NewPeerServiceClient(c).Fetch(t.Context(), &peerv1.FetchRequest{}); err != nil {
		t.Error(err)
	}
}

// The connections of authenticated agents are not limited.
func TestAuthenticatedConnectionsAreNotLimited(t *testing.T) {
	a := start(t, "n0")
	l := newMaliciousPeer(t, "n1")
	a.exchange.SetMembers([]peer.Member{a.member(), l.member()})
	for range 20 {
		c, err := grpc.NewClient(a.address.String(), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{
			Certificates: l.config.Certificates, InsecureSkipVerify: true,
		})))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := peerv1.NewPeerServiceClient(c).Fetch(t.Context(), &peerv1.FetchRequest{}); err != nil {
			t.Fatal(err)
		}
	}
	if n := a.rejected(t, "too-many-connections"); n != 0 {
		t.Errorf("%.0f connections of an agent were closed", n)
	}
}
