package liveness

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// cluster is a set of views that exchange reports instantly. Heartbeats arrive unless cut blocks the path between two
// nodes.
type cluster struct {
	now   time.Time
	views map[string]*View
	cut   func(from, to string) bool
	// late is how much longer a check takes than usual; nil: no longer.
	late func(observer, node string) time.Duration
}

func newCluster(n int) *cluster {
	c := &cluster{now: time.Unix(1_800_000_000, 0), views: map[string]*View{}, cut: func(string, string) bool { return false }}
	var nodes []string
	for i := range n {
		nodes = append(nodes, fmt.Sprintf("n%d", i))
	}
	for _, node := range nodes {
		c.views[node] = NewView(node)
		c.views[node].SetNodes(c.now, nodes)
	}
	return c
}

// Lost returns the lost nodes, and when each was lost.
func (v *View) Lost() map[string]time.Time {
	lost := map[string]time.Time{}
	for node, s := range v.states {
		if s.state == Lost {
			lost[node] = s.since
		}
	}
	return lost
}

// run advances time by up to d, and returns when the condition was first met.
func (c *cluster) run(d time.Duration, until func() bool) (time.Duration, bool) {
	begin := c.now
	for c.now.Sub(begin) < d {
		c.now = c.now.Add(100 * time.Millisecond)
		for node, v := range c.views {
			for _, o := range v.Observed() {
				if !c.cut(o, node) {
					v.Heard(c.now, o)
				}
			}
			v.Tick(c.now)
			for _, o := range v.Observed() {
				if seen := v.observed[o]; seen.checking && (c.late == nil || c.now.Sub(seen.checked) >= c.late(node, o)) {
					v.CheckFailed(c.now, o)
				}
			}
			if r, changed := v.Own(c.now); changed {
				for to, w := range c.views {
					if !c.cut(node, to) {
						w.Receive(r)
					}
				}
			}
		}
		if until() {
			return c.now.Sub(begin), true
		}
	}
	return d, false
}

func TestDeadNodeIsLostEverywhere(t *testing.T) {
	for _, size := range []int{3, 4, 5, 20, 200} {
		c := newCluster(size)
		c.run(3*time.Second, func() bool { return false })
		c.cut = func(from, to string) bool { return from == "n1" || to == "n1" }
		took, ok := c.run(10*time.Second, func() bool {
			for node, v := range c.views {
				if node != "n1" && v.State("n1") != Lost {
					return false
				}
			}
			return true
		})
		if !ok || took > 1500*time.Millisecond {
			t.Errorf("%d nodes: found %v after %v", size, ok, took)
		}
		c.cut = func(string, string) bool { return false }
		if took, ok := c.run(10*time.Second, func() bool {
			for _, v := range c.views {
				if len(v.Lost()) > 0 {
					return false
				}
			}
			return true
		}); !ok || took > 500*time.Millisecond {
			t.Errorf("%d nodes: its return is seen %v after %v", size, ok, took)
		}
	}
}

func TestHalvesOfAClusterDistrustThemselves(t *testing.T) {
	for _, size := range []int{2, 4, 6, 10, 100} {
		c := newCluster(size)
		c.run(3*time.Second, func() bool { return false })
		half := func(node string) bool { return c.views["n0"].rings.number[node]%2 == 0 }
		c.cut = func(from, to string) bool { return half(from) != half(to) }
		if took, lost := c.run(20*time.Second, func() bool {
			for _, v := range c.views {
				if len(v.Lost()) > 0 {
					return true
				}
			}
			return false
		}); lost {
			t.Errorf("%d nodes: a node is lost after %v", size, took)
		}
	}
}

// On a busy machine some probes finish later than others, so at first only one node appears silent.
func TestHalvesDistrustThemselvesWhileChecksAreLate(t *testing.T) {
	for _, size := range []int{4, 6, 20} {
		for seed := range uint64(20) {
			c := newCluster(size)
			c.run(3*time.Second, func() bool { return false })
			half := func(node string) bool { return c.views["n0"].rings.number[node]%2 == 0 }
			c.cut = func(from, to string) bool { return half(from) != half(to) }
			random, late := rand.New(rand.NewPCG(seed, 0)), map[[2]string]time.Duration{}
			for _, observer := range slices.Sorted(maps.Keys(c.views)) {
				for _, node := range slices.Sorted(maps.Keys(c.views)) {
					late[[2]string{observer, node}] = time.Duration(random.IntN(700)) * time.Millisecond
				}
			}
			c.late = func(observer, node string) time.Duration { return late[[2]string{observer, node}] }
			if took, lost := c.run(10*time.Second, func() bool {
				for _, v := range c.views {
					if len(v.Lost()) > 0 {
						return true
					}
				}
				return false
			}); lost {
				t.Errorf("%d nodes, seed %d: a node is lost after %v", size, seed, took)
			}
		}
	}
}

func TestLostZoneIsFound(t *testing.T) {
	for _, size := range []int{9, 30, 300} {
		c := newCluster(size)
		c.run(3*time.Second, func() bool { return false })
		dead := map[string]bool{}
		for i := 0; i < size; i += 3 {
			dead[fmt.Sprintf("n%d", i)] = true
		}
		c.cut = func(from, to string) bool { return dead[from] || dead[to] }
		found := 0
		took, ok := c.run(10*time.Second, func() bool {
			found = len(c.views["n1"].Lost())
			return found == len(dead)
		})
		t.Logf("%d nodes: %d of %d are lost after %v", size, found, len(dead), took)
		if !ok || took > 3*time.Second {
			t.Errorf("%d nodes: %d of %d are lost after %v", size, found, len(dead), took)
		}
	}
}
