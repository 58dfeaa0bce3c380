package collect_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/nodecache"
)

// fakePlacement is a [collect.Placement] that the test sets.
type fakePlacement struct {
	mu     sync.Mutex
	place  collect.Place
	wanted []nodecache.OwnerKey
	// each is called at every call of Place, unless it is nil.
	each func()
	// waits is called by Wait, unless it is nil.
	waits func(ctx context.Context) error
}

func (p *fakePlacement) Place(*nodecache.Owner) collect.Place {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.each != nil {
		p.each()
	}
	return p.place
}

func (p *fakePlacement) set(at collect.Place) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.place = at
}

func (p *fakePlacement) Want(key nodecache.OwnerKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wanted = append(p.wanted, key)
}

func (p *fakePlacement) Wait(ctx context.Context, _ nodecache.OwnerKey) error {
	if p.waits == nil {
		return nil
	}
	return p.waits(ctx)
}

func serving(t *testing.T, services ...string) *countingListener {
	t.Helper()
	return serve(t, func(s *grpc.Server) { registerReflection(s, v1, (&scriptedServer{services: services}).handle) })
}

func TestOwnerElsewhereIsNotAskedUntilItIsPlacedHere(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := &fakePlacement{}
		a := start(t, collect.Options{Placement: p})
		l := serving(t, "pkg.A")
		a.dir.UpsertPod(podAt("a1", "a", l))
		a.Want(key("a"))
		if err := a.FirstAttempts(t.Context()); err != nil {
			t.Fatal(err)
		}
		if n := l.accepted.Load(); n > 0 {
			t.Fatalf("%d connections", n)
		}
		if len(p.wanted) != 1 {
			t.Errorf("the wish was passed on %d times", len(p.wanted))
		}
		p.set(collect.OwnNode)
		a.Consider(key("a"))
		a.await(t, "a", hasKnowledge(nodecache.Known))
	})
}

func TestOwnerOfThisNodeIsAskedOnThisNodeOnly(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := &fakePlacement{place: collect.OwnNode}
		a := start(t, collect.Options{Placement: p, Scope: collect.ScopeCluster})
		here, far := serving(t, "pkg.A"), serving(t, "pkg.A")
		away := podAt("a0", "a", far)
		away.Node = "n2"
		a.dir.UpsertPod(away)
		if err := a.FirstAttempts(t.Context()); err != nil {
			t.Fatal(err)
		}
		a.dir.UpsertPod(podAt("a1", "a", here))
		if o := a.await(t, "a", hasKnowledge(nodecache.Known)); o.Info.Pod != "prod/a1" {
			t.Errorf("asked %s", o.Info.Pod)
		}
		p.set(collect.AnyNode)
		away = podAt("b0", "b", far)
		away.Node = "n2"
		a.dir.UpsertPod(away)
		a.await(t, "b", hasKnowledge(nodecache.Known))
	})
}

// The readiness of the agent waits for the records of owners that other agents collect.
func TestFirstAttemptsWaitForWhatIsElsewhere(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := &fakePlacement{}
		a := start(t, collect.Options{Placement: p})
		away := podAt("a0", "a", serving(t, "pkg.A"))
		away.Node = "n2"
		a.dir.UpsertPod(away)
		asked := 0
		p.waits = func(context.Context) error {
			asked++
			return a.dir.CommitFromPeer(key("a"), "n2", &nodecache.Info{Origin: nodecache.OriginPeer, Collected: time.Now()})
		}
		if err := a.FirstAttempts(t.Context()); err != nil || asked != 1 {
			t.Errorf("%d waits, error %v", asked, err)
		}
		b := podAt("b0", "b", serving(t, "pkg.A"))
		b.Node = "n2"
		a.dir.UpsertPod(b)
		p.waits = func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := a.FirstAttempts(ctx); err == nil {
			t.Error("it did not wait")
		}
	})
}

func TestRecollectAsksWhoeverIsInCharge(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := &fakePlacement{}
		a := start(t, collect.Options{Placement: p})
		a.dir.UpsertPod(podAt("a1", "a", serving(t, "pkg.A")))
		r, err := a.Recollect(t.Context(), key("a"))
		if err != nil || r.Result != "known" {
			t.Errorf("%+v, error %v", r, err)
		}
	})
}

// A peer's record that arrives between the job's first check and Begin is kept, and the job ends.
func TestRecordOfAPeerBeforeTheCollectIsKept(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := &fakePlacement{}
		a := start(t, collect.Options{Placement: p})
		l := serve(t, func(s *grpc.Server) {
			registerReflection(s, v1, func(st stream) error { panic("asked") })
		})
		asked := 0
		p.each = func() {
			if asked++; asked == 2 { // by the job, before Begin
				if err := a.dir.CommitFromPeer(key("a"), "n1", &nodecache.Info{
					Origin: nodecache.OriginPeer, Collected: time.Now(),
					Ports: []nodecache.PortInfo{{Port: 1, State: nodecache.PortServes, Services: []nodecache.Service{{Name: "pkg.Peer"}}}},
				}); err != nil {
					t.Error(err)
				}
			}
		}
		p.place = collect.OwnNode
		a.dir.UpsertPod(podAt("a1", "a", l))
		a.await(t, "a", hasKnowledge(nodecache.Known))
		if err := a.Wait(t.Context(), key("a")); err != nil {
			t.Fatal(err)
		}
		if o := a.dir.Owner(key("a")); o.Knowledge != nodecache.Known || o.Origin != nodecache.OriginPeer || l.accepted.Load() > 0 {
			t.Errorf("owner %+v after %d connections", o, l.accepted.Load())
		}
	})
}

func TestStrictPodsAreQueriedFromTheirOwnNodeAlone(t *testing.T) {
	for _, c := range []struct {
		name, node           string
		plaintextPort, asked bool
	}{
		{"on this node", "n1", false, true},
		{"on another node", "n2", false, false},
		{"at a plaintext port", "n2", true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				a, l := start(t, collect.Options{}), serving(t, "pkg.A")
				p := podAt("a1", "a", l)
				p.Node, p.TLS = c.node, nodecache.TLSStrict
				if c.plaintextPort {
					p.PlaintextPorts = []uint16{l.addr().Port()}
				}
				a.dir.UpsertPod(p)
				_, err := a.Recollect(t.Context(), key("a"))
				if n := l.accepted.Load(); (n > 0) != c.asked || (err == nil) != c.asked {
					t.Errorf("%d connections, %v", n, err)
				}
			})
		})
	}
}
