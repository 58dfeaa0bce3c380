package findings

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// soon is the virtual time in which a finding must reach all nodes.
const soon = 200 * time.Millisecond

func TestFindingNeedsTwoOtherNodesAndLastsUntilWithdrawn(t *testing.T) {
	simulate(t, 10, func(t *testing.T, c *cluster) {
		c.agents[0].Share(cart, failing("a", "b"))
		c.expect(time.Minute, c.agents, cart)
		c.agents[1].Share(cart, failing("b", "c"))
		c.expect(soon, c.agents[2:], cart, "b")
		c.expect(0, c.agents[:2], cart)
		c.expect(0, c.agents, poolOf("other"))
		for range 60 {
			c.expect(time.Second, c.agents[2:], cart, "b")
		}
		c.agents[1].Share(cart, failing("c"))
		c.expect(minLifetime+tickInterval+soon, c.agents, cart)
		c.agents[1].Share(cart, failing("b"))
		c.expect(soon, c.agents[2:], cart, "b")
	})
}

func TestFindingsOfAStoppedAgentExpire(t *testing.T) {
	simulate(t, 10, func(t *testing.T, c *cluster) {
		share(c.agents[:2], cart, failing("a"))
		c.expect(soon, c.agents[2:], cart, "a")
		c.agents[0].stop()
		c.expect(lifetime+tickInterval, c.agents, cart)
	})
}

func TestSuppressedFindingsReplaceWithdrawnOnes(t *testing.T) {
	simulate(t, 20, func(t *testing.T, c *cluster) {
		share(c.agents[:maxSigners], cart, failing("a"))
		c.expect(minLifetime, c.agents, cart, "a")
		peak(c.agents)
		share(c.agents[10:], cart, failing("a"))
		time.Sleep(soon)
		if p := peak(c.agents); p.sent > 0 {
			t.Errorf("further nodes caused traffic: %+v", p)
		}
		share(c.agents[:maxSigners], cart, nil)
		c.expect(withdrawalLifetime+tickInterval+soon, c.agents, cart, "a")
	})
}

func TestHealthyClusterHasNoTrafficAndNoState(t *testing.T) {
	simulate(t, 10, func(t *testing.T, c *cluster) {
		share(c.agents, cart, failing("a"))
		c.expect(soon, c.agents, cart, "a")
		share(c.agents, cart, nil)
		c.expect(2*time.Second, c.agents, cart)
		peak(c.agents)
		share(c.agents, cart, nil)
		time.Sleep(time.Minute)
		if p := peak(c.agents); p.sent > 0 {
			t.Errorf("traffic is %+v", p)
		}
		for _, a := range c.agents {
			if a.stop(); !a.isIdle() || len(a.table.pools)+len(a.table.sizes)+len(a.applied)+len(a.outboxes) > 0 {
				t.Errorf("%s still has state: %+v", a.o.Node, a.Gossip)
			}
		}
	})
}

func TestFindingsStayOnTheNodesOfTheirNamespace(t *testing.T) {
	simulate(t, 50, func(t *testing.T, c *cluster) {
		share(c.agents, poolOf("small"), failing("a"))
		c.expect(soon, c.agents[:5], poolOf("small"), "a")
		if p := peak(c.agents[5:]); p != (traffic{}) {
			t.Errorf("the traffic of other nodes is %+v", p)
		}
	})
}

func TestFindingsBypassAgentsThatDoNotForward(t *testing.T) {
	for name, tc := range map[string]struct {
		fault func(context.Context) error
		delay time.Duration
	}{
		"takes no part": {func(context.Context) error { return status.Error(codes.Unimplemented, "") }, 2 * soon},
		"down":          {func(context.Context) error { return status.Error(codes.Unavailable, "") }, 2 * soon},
		"hung":          {func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }, 6 * sendTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 100, func(t *testing.T, c *cluster) {
				for i, a := range c.agents {
					if i%4 >= 2 {
						a.fault = tc.fault
					}
				}
				share(c.agents[:2], cart, failing("a"))
				c.expect(tc.delay, c.agents[2:], cart, "a")
			})
		})
	}
}

func TestFloodOfOneNamespaceIsLimitedAndSparesOthers(t *testing.T) {
	simulate(t, 6, func(t *testing.T, c *cluster) {
		const seconds = 6
		for round := range seconds {
			var members []string
			for i := range namespaceBurst {
				members = append(members, fmt.Sprint(round, "-", i))
			}
			time.Sleep(time.Second - soon)
			share(c.agents[:2], poolOf("other"), failing(members...))
			pool := cart
			pool.Port += uint16(round)
			share(c.agents[:2], pool, failing("a"))
			c.expect(soon, c.agents[2:], pool, "a")
		}
		// Each finding is also withdrawn.
		limit := 2 * len(multipliers) * (namespaceBurst + seconds*namespaceRate)
		if p := peak(c.agents); p.findings > limit {
			t.Errorf("an agent sent %d findings, want at most %d", p.findings, limit)
		}
	})
}

func TestTargetsReachAllNodesInFewHops(t *testing.T) {
	var nodes []string
	for size := 1; size <= 5000; size += 1 + size/20 {
		for len(nodes) < size {
			nodes = append(nodes, fmt.Sprintf("%04d", len(nodes)))
		}
		hops := map[string]int{nodes[0]: 0}
		for queue := []string{nodes[0]}; len(queue) > 0; queue = queue[1:] {
			for _, node := range targets(nodes, queue[0], func(string) bool { return false }) {
				if _, ok := hops[node]; !ok && hops[queue[0]] < 12 {
					hops[node], queue = hops[queue[0]]+1, append(queue, node)
				}
			}
		}
		if len(hops) != size {
			t.Errorf("12 hops reached %d of %d nodes", len(hops), size)
		}
	}
}
