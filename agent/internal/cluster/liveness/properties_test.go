package liveness

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

// TestViewsAgreeWithTheTruthInTheEnd runs clusters through random histories with 5% packet loss. A node that most of
// its observers can reach must never be lost.
func TestViewsAgreeWithTheTruthInTheEnd(t *testing.T) {
	for seed := range uint64(40) {
		random := testseed.Rand(seed, 0)
		s := newSimulation(3+random.IntN(30), 0.05)
		s.rand = random
		dead := map[int32]bool{}
		for range 12 {
			n := int32(random.IntN(len(s.agents)))
			switch d := time.Duration(1+random.IntN(4000)) * time.Millisecond; random.IntN(6) {
			case 0, 1:
				if !dead[n] && 3*(len(dead)+1) <= len(s.agents) {
					dead[n] = true
					s.stop(0, n)
				}
			case 2:
				delete(dead, n)
				s.restart(0, n)
			case 3:
				if !dead[n] {
					s.restart(d, n)
				}
			case 4:
				if !dead[n] {
					s.stop(d, n)
					s.run(d)
				}
			case 5:
				s.part(random.IntN(3), s.every(1+random.IntN(4))...)
			}
			s.run(time.Duration(random.IntN(8000)) * time.Millisecond)
		}
		s.part(0, s.every(1)...)
		s.run(30 * time.Second)
		for _, a := range s.agents {
			if dead[a.node] {
				continue
			}
			for n, node := range s.rings.nodes {
				if state := a.view.State(node); (state == Lost) != dead[int32(n)] {
					t.Errorf("history %d, %d nodes: for %s, node %s is %s; dead: %v", seed, len(s.agents), s.rings.nodes[a.node], node, state, dead[int32(n)])
				}
			}
		}
		if s.wrong > 0 {
			t.Errorf("history %d, %d nodes: %d times an agent held a node for lost that most of its observers heard", seed, len(s.agents), s.wrong)
		}
		if t.Failed() {
			return
		}
	}
}

// TestForgedReportsOfAQuarterOfTheAgents lets up to a quarter of all agents accuse healthy nodes. A node may be lost
// only if most of its observers accuse it.
func TestForgedReportsOfAQuarterOfTheAgents(t *testing.T) {
	lost := 0
	for seed := range uint64(300) {
		random := testseed.Rand(seed, 0)
		s := newSimulation(8+random.IntN(60), 0)
		names := s.rings.nodes
		forgers := random.Perm(len(names))[:len(names)/4]
		victims := random.Perm(len(names))[:1+random.IntN(len(names)/4)]
		honest := slices.IndexFunc(random.Perm(len(names)), func(n int) bool { return !slices.Contains(forgers, n) })
		v := NewView(names[honest])
		if slices.Contains(forgers, honest) {
			continue
		}
		now := s.time(0)
		v.setRings(now, s.rings)
		for range 30 {
			for _, node := range v.Observed() {
				v.Heard(now, node)
			}
			for _, f := range forgers {
				r := Report{Observer: names[f], Time: now.UnixMilli()}
				for _, n := range victims {
					r.Silent = append(r.Silent, names[n])
				}
				slices.Sort(r.Silent)
				v.Receive(r)
			}
			v.Tick(now)
			now = now.Add(100 * time.Millisecond)
		}
		for node := range v.Lost() {
			lost++
			by := 0
			n := v.rings.number[node]
			observers := v.rings.observers(nil, n, func(o int32) bool { return v.State(names[o]) == Lost })
			for _, o := range observers {
				if slices.Contains(forgers, int(o)) {
					by++
				}
			}
			if 2*by <= len(observers) {
				t.Errorf("history %d, %d nodes: %s is lost by the word of %d of %d observers", seed, len(names), node, by, len(observers))
			}
		}
	}
	t.Logf("%d nodes are lost most of whose observers lie", lost)
}

// A removed observer cannot retract its report, so the report must expire.
func TestReportsThatAreNotRenewedAreForgotten(t *testing.T) {
	c := newCluster(5)
	c.run(time.Second, func() bool { return false })
	v := c.views["n0"]
	for _, o := range []string{"n2", "n3", "n4"} {
		v.Receive(Report{Observer: o, Time: c.now.UnixMilli(), Silent: []string{"n1"}})
	}
	alone := &cluster{now: c.now, views: map[string]*View{"n0": v}, cut: c.cut}
	if _, ok := alone.run(time.Second, func() bool { return v.State("n1") == Lost }); !ok {
		t.Fatalf("three of four observers say that the node is silent, and it %s", v.State("n1"))
	}
	if took, ok := alone.run(2*forgetTime, func() bool { return v.State("n1") == Answers }); !ok || took < renewTime*2 {
		t.Errorf("forgotten %v after %v", ok, took)
	}
	if v.Receive(Report{Observer: "n2", Time: 1, Silent: make([]string, maxSilent+1)}) {
		t.Error("a report with more nodes than an agent observes is taken")
	}
}

// A node's agent is replaced while a node that it observes is dead.
func TestAgentThatStartsAnewKeepsWhatItsNodeHasSaid(t *testing.T) {
	c := newCluster(4)
	c.run(time.Second, func() bool { return false })
	c.cut = func(from, to string) bool { return from == "n1" || to == "n1" }
	c.run(3*time.Second, func() bool { return false })
	old := c.views["n0"]
	fresh := NewView("n0")
	fresh.SetNodes(c.now, []string{"n0", "n1", "n2", "n3"})
	for _, r := range c.views["n2"].Reports() {
		fresh.Receive(r)
	}
	if r, changed := fresh.Own(c.now); changed || !slices.Equal(r.Silent, []string{"n1"}) {
		t.Errorf("the new agent says %v, new: %v", r.Silent, changed)
	}
	c.views["n0"] = fresh
	if took, ok := c.run(time.Second, func() bool { return fresh.State("n1") == Lost }); !ok {
		t.Errorf("after %v the node is %s for the new agent", took, fresh.State("n1"))
	}
	if r, changed := old.Own(c.now); changed {
		t.Errorf("the old agent answers with %v", r.Silent)
	}
}

// Many observers of the dead nodes are dead too, and their successors must take over. The seeds are fixed, because
// maxOnRing leaves a node to Kubernetes in rare histories.
func TestDeadThirdOfAllNodesIsFound(t *testing.T) {
	for size, histories := range map[int]int{9: 500, 16: 500, 100: 100, 1000: 10, 5000: 3} {
		s := newSimulation(size, 0)
		missed := 0
		for seed := range uint64(histories) {
			dead := make([]bool, size)
			for _, n := range rand.New(rand.NewPCG(seed, 0)).Perm(size)[:size/3] {
				dead[n] = true
			}
			now := s.time(0)
			v := NewView(s.rings.nodes[slices.Index(dead, false)])
			v.setRings(now, s.rings)
			for o, name := range s.rings.nodes {
				r := Report{Observer: name, Time: 1}
				for _, n := range s.rings.observed(int32(o), func(n int32) bool { return dead[n] }) {
					if dead[n] && !dead[o] {
						r.Silent = append(r.Silent, s.rings.nodes[n])
					}
				}
				v.Receive(r)
			}
			v.evaluate(now)
			v.evaluate(now.Add(suspicionTime))
			missed += size/3 - len(v.Lost())
		}
		if missed > 0 {
			t.Errorf("of %d times a third of %d nodes, %d are not found", histories, size, missed)
		}
	}
}
