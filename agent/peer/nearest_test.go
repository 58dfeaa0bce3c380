package peer_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/peer"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/nodecache"
)

// recordedNetwork records the members to which streams are opened.
type recordedNetwork struct {
	memoryNetwork
	mu    sync.Mutex
	nodes []string
}

func (a *recordedNetwork) Sync(ctx context.Context, to peer.Member) (peer.ClientStream, error) {
	a.mu.Lock()
	a.nodes = append(a.nodes, to.Node)
	a.mu.Unlock()
	return a.memoryNetwork.Sync(ctx, to)
}

// A new agent receives all records from the nearest of its sources, and then the rest from the
// other sources.
func TestNearestPeerIsAskedFirst(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		w := newMemoryCluster()
		const nodes = 12
		for n := range nodes {
			w.add(t, fmt.Sprint("n", n))
		}
		cost := func(m peer.Member) time.Duration {
			var n int
			if _, err := fmt.Sscanf(m.Node, "n%d", &n); err != nil {
				return time.Hour
			}
			return time.Duration((n*7)%nodes) * time.Microsecond
		}
		for i := range 4 {
			node := fmt.Sprint("late", i)
			id, err := peer.NewIdentity(node)
			if err != nil {
				t.Fatal(err)
			}
			m := &memoryAgent{w: w, node: node, identity: id, dir: nodecache.New(nodecache.Options{}), metrics: prometheus.NewRegistry(), takes: 10 * time.Millisecond}
			to := &recordedNetwork{memoryNetwork: memoryNetwork{w, node}}
			m.start(t, peer.Options{Network: to, Cost: cost})
			w.mu.Lock()
			w.agents = append(w.agents, m)
			w.mu.Unlock()
			w.setMembers()
			time.Sleep(20 * time.Second)
			to.mu.Lock()
			got := slices.Clone(to.nodes)
			to.mu.Unlock()
			if len(got) < 3 {
				t.Fatalf("%s has asked %v", node, got)
			}
			price := func(node string) time.Duration { return cost(peer.Member{Node: node}) }
			if first := slices.MinFunc(got, func(a, b string) int { return cmp.Compare(price(a), price(b)) }); got[0] != first {
				t.Errorf("%s has asked %v, in this order, though %s is the nearest", node, got, first)
			}
		}
		w.stop()
	})
}
