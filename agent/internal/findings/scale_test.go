package findings

import (
	"testing"
	"time"

	findingsv1 "github.com/fingerpost/fingerpost/agent/internal/findings/fingerpost/findings/v1"
)

// hop delivers all queued requests simultaneously, without goroutines. It reports whether there were any.
func (c *cluster) hop(now time.Time) bool {
	var deliveries []func()
	for _, a := range c.agents {
		for node, box := range a.outboxes {
			if findings := box.take(a.table); findings != nil {
				to := c.transmit(a, node, &findingsv1.ShareRequest{Findings: findings})
				deliveries = append(deliveries, func() { to.receive(batch{a.o.Node, findings}, now) })
				a.finish(delivery{node: node}, now)
			}
		}
	}
	for _, deliver := range deliveries {
		deliver()
	}
	return deliveries != nil
}

func TestTrafficPerAgentIsIndependentOfClusterSize(t *testing.T) {
	for _, tc := range []struct{ nodes, finders int }{{10, 2}, {10, 10}, {5000, 2}, {5000, 5000}} {
		c, now := newCluster(t, tc.nodes), time.Now()
		for _, a := range c.agents[:tc.finders] {
			a.Share(cart, failing("6f1f4f0e-8f0b-4c58-9d0a-3f5a1c2b7e90"))
			a.takeOwn(now)
		}
		hops := 0
		for c.hop(now) {
			if hops++; hops > 12 {
				t.Fatalf("%+v: findings still propagate after 12 hops", tc)
			}
		}
		for _, a := range c.agents[2:] {
			if a.apply(); len(a.confirmed[cart]) != 1 {
				t.Fatalf("%+v: %s has confirmed %v", tc, a.o.Node, a.confirmed)
			}
		}
		p, limit := peak(c.agents), min(tc.finders, maxSigners)*len(multipliers)
		t.Logf("%+v: %d hops; maximum per agent: %+v", tc, hops, p)
		if p.findings > limit || p.received > 2*limit {
			t.Errorf("%+v: want at most %d findings sent, and %d requests received", tc, limit, 2*limit)
		}
	}
}
