package findings

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	findingsv1 "github.com/fingerpost/fingerpost/agent/internal/findings/fingerpost/findings/v1"
	"github.com/fingerpost/fingerpost/agent/peer"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// latency is the time for a request to arrive, as if each needed a new connection.
const latency = 10 * time.Millisecond

var cart = poolOf("shop")

// poolOf returns the pool of a namespace's calls to the Service shop/cart.
func poolOf(namespace string) resources.PoolID {
	return resources.PoolID{Namespace: namespace, Service: nodecache.Name{Namespace: "shop", Name: "cart"}, Port: 80}
}

func failing(members ...string) (all []balance.Finding) {
	for _, m := range members {
		all = append(all, balance.Finding{Member: m, Reason: callstats.DemotedFailing})
	}
	return all
}

// cluster simulates agents in virtual time, without signatures. All nodes run the namespaces shop and other, and the
// first five also run small.
type cluster struct {
	t      *testing.T
	names  []string
	agents []*agent
}

type agent struct {
	*Gossip
	stop func()
	// fault, if not nil, replaces Serve. Set it before the first finding.
	fault func(context.Context) error

	mu        sync.Mutex
	confirmed map[resources.PoolID][]balance.Finding
	traffic
}

type traffic struct{ sent, received, findings, bytes int }

// newCluster returns agents that do not run yet.
func newCluster(t *testing.T, nodes int) *cluster {
	c := &cluster{t: t}
	for i := range nodes {
		name := fmt.Sprintf("node-%04d", i)
		c.names, c.agents = append(c.names, name), append(c.agents, c.newAgent(name))
	}
	return c
}

func simulate(t *testing.T, nodes int, run func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, nodes)
		for _, a := range c.agents {
			ctx, cancel := context.WithCancel(t.Context())
			var running sync.WaitGroup
			running.Go(func() { a.Run(ctx) })
			a.stop = func() { cancel(); running.Wait() }
			t.Cleanup(a.stop)
		}
		run(t, c)
	})
}

// transmit counts a request, and returns the agent of the called node.
func (c *cluster) transmit(a *agent, node string, r *findingsv1.ShareRequest) *agent {
	i, _ := slices.BinarySearch(c.names, node)
	to := c.agents[i]
	a.locked(func() { a.sent, a.findings, a.bytes = a.sent+1, a.findings+len(r.Findings), a.bytes+proto.Size(r) })
	to.locked(func() { to.received++ })
	return to
}

func (c *cluster) newAgent(name string) *agent {
	a := &agent{confirmed: map[resources.PoolID][]balance.Finding{}}
	a.Gossip = New(Options{
		Node: name,
		NodesOf: func(namespace string) []string {
			return map[string][]string{"shop": c.names, "other": c.names, "small": c.names[:5]}[namespace]
		},
		Sign: func([]byte) ([]byte, ed25519.PublicKey, []byte) {
			return bytes.Repeat([]byte{1}, ed25519.SignatureSize), make([]byte, ed25519.PublicKeySize), []byte(name)
		},
		Trust: func(_ peer.Fingerprint, certificate []byte) (string, bool) { return string(certificate), true },
		Send: func(ctx context.Context, node string, r *findingsv1.ShareRequest) error {
			to := c.transmit(a, node, r)
			time.Sleep(latency)
			if to.fault != nil {
				return to.fault(ctx)
			}
			return to.Serve(ctx, name, r)
		},
		Apply: func(pool resources.PoolID, all []balance.Finding) { a.locked(func() { a.confirmed[pool] = all }) },
	})
	a.verify = func(ed25519.PublicKey, []byte, []byte) bool { return true }
	return a
}

func (a *agent) locked(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
}

func share(agents []*agent, pool resources.PoolID, findings []balance.Finding) {
	for _, a := range agents {
		a.Share(pool, findings)
	}
}

// expect checks after a delay that the working agents have confirmed exactly these members.
func (c *cluster) expect(delay time.Duration, agents []*agent, pool resources.PoolID, want ...string) {
	c.t.Helper()
	time.Sleep(delay)
	synctest.Wait()
	for _, a := range agents {
		var got []string
		a.locked(func() {
			for _, f := range a.confirmed[pool] {
				got = append(got, f.Member)
			}
		})
		if a.fault == nil && !slices.Equal(got, want) {
			c.t.Fatalf("%s has confirmed %q for %s, want %q", a.o.Node, got, pool.Namespace, want)
		}
	}
}

// peak returns the highest counts of any agent, and resets them.
func peak(agents []*agent) (p traffic) {
	for _, a := range agents {
		a.locked(func() {
			p = traffic{max(p.sent, a.sent), max(p.received, a.received), max(p.findings, a.findings), max(p.bytes, a.bytes)}
			a.traffic = traffic{}
		})
	}
	return p
}
