package liveness

import (
	"strings"
	"testing"
	"time"
)

// stop stops nodes for d, or permanently if d is 0.
func (s *simulation) stop(d time.Duration, nodes ...int32) {
	for _, n := range nodes {
		a := s.agents[n]
		s.disturb(a)
		if a.stopped, a.resumed = s.now, s.now+d.Milliseconds(); d == 0 {
			a.resumed = simNever
			s.disconnect(a)
		}
		a.disturbed = max(a.disturbed, min(a.resumed, s.now+d.Milliseconds()))
	}
}

// disturb wakes a node's observers after delivering its pending heartbeats.
func (s *simulation) disturb(a *simAgent) {
	a.disturbed = s.now
	for _, l := range a.observers {
		s.hear(l.observer)
		s.wake(l.observer)
	}
}

// disconnect ends the streams from and to a node.
func (s *simulation) disconnect(a *simAgent) {
	for _, l := range a.observers {
		l.open = simNever
	}
	for _, l := range a.observing {
		l.open = simNever
	}
}

// restart restarts agents after some downtime. Their nodes stay up.
func (s *simulation) restart(away time.Duration, nodes ...int32) {
	for _, n := range nodes {
		a := s.agents[n]
		s.disturb(a)
		s.disconnect(a)
		a.away, a.stopped, a.resumed = true, simNever, simNever
	}
	s.run(away)
	for _, n := range nodes {
		a := s.agents[n]
		for _, l := range a.observing {
			l.of.observers = remove(l.of.observers, l)
		}
		a.observing, a.awake, a.disturbed = nil, false, s.now
		s.start(a)
		s.connect(a)
		s.wake(a)
	}
}

// part assigns nodes to one side of a network partition.
func (s *simulation) part(side int, nodes ...int32) {
	for _, a := range s.agents {
		s.hear(a)
		a.disturbed = s.now
	}
	for _, n := range nodes {
		s.agents[n].side = side
	}
	for _, a := range s.agents {
		for _, l := range a.observing {
			if l.of.side != a.side {
				l.open = simNever
				s.wake(a)
			}
		}
	}
}

// every returns each nth node.
func (s *simulation) every(n int) (nodes []int32) {
	for i := 0; i < len(s.agents); i += n {
		nodes = append(nodes, int32(i))
	}
	return nodes
}

// simRow is the result of a scenario.
type simRow struct {
	what        string
	mean, worst time.Duration // time until an agent marked a dead node as lost
	missing     int           // agents that never did, summed over all dead nodes
	alarms      int           // times an agent marked a reachable node as lost
	unreachable int           // times an agent marked a live but unreachable node as lost
	sent, most  float64       // bytes sent per agent per second: mean and peak
}

// row returns the results since reset. expected is the number of detections that should have occurred.
func (s *simulation) row(what string, expected int) simRow {
	r := simRow{what: what, worst: s.foundMax, missing: expected - s.found, alarms: s.alarms + s.wrong, unreachable: s.hidden}
	if s.found > 0 {
		r.mean = s.foundSum / time.Duration(s.found)
	}
	beats, running := 0.0, 0.0
	for _, a := range s.agents {
		if s.runs(a) {
			running++
			beats += float64(len(a.observers)*simFrame+len(a.observing)*simAck) * 1000 / float64(simBeat)
		}
	}
	r.sent = (beats + float64(s.sent)/(float64(s.now-s.since)/1000)) / running
	r.most = (beats + float64(s.busiest)) / running
	return r
}

// scenario is an incident in a cluster. It ends with all nodes alive, and returns the expected number of detections.
type scenario struct {
	what string
	run  func(s *simulation) (expected int)
}

// scenarios returns all scenarios. The first has only packet loss, for the duration quiet. In the second, deaths nodes
// die.
func scenarios(quiet time.Duration, deaths int) []scenario {
	const node = 7
	late := func(late time.Duration) func(*simulation) int {
		return func(s *simulation) int {
			for range 10 {
				s.disturb(s.agents[node])
				s.agents[node].late = late.Milliseconds()
				s.run(5 * time.Second)
				s.agents[node].late = 0
				s.run(5 * time.Second)
			}
			return 0
		}
	}
	return []scenario{
		{"nothing", func(s *simulation) int {
			s.run(quiet)
			return 0
		}},
		{"a node dies, and 3 s later the next one", func(s *simulation) (expected int) {
			for n := range deaths {
				s.stop(0, int32(n))
				s.run(3 * time.Second)
				expected += len(s.agents) - n - 1
			}
			return expected
		}},
		{"a node pauses for 1 s, 20 times", func(s *simulation) int {
			for range 20 {
				s.stop(time.Second, node)
				s.run(5 * time.Second)
			}
			return 0
		}},
		{"all answers of a node come 0.5 s late for 5 s, 10 times", late(500 * time.Millisecond)},
		{"all answers of a node come 1 s late for 5 s, 10 times", late(time.Second)},
		{"a tenth of the agents is away for 1 s", func(s *simulation) int {
			s.restart(time.Second, s.every(10)...)
			s.run(9 * time.Second)
			return 0
		}},
		{"half of the agents are away for 10 s", func(s *simulation) int {
			s.restart(10*time.Second, s.every(2)...)
			return 0
		}},
		{"a third of the nodes dies", func(s *simulation) int {
			zone := s.every(3)
			s.stop(0, zone...)
			s.run(10 * time.Second)
			return len(zone) * (len(s.agents) - len(zone))
		}},
		{"the halves of the nodes do not reach one another for 10 s", func(s *simulation) int {
			s.part(1, s.every(2)...)
			s.run(10 * time.Second)
			return 0
		}},
	}
}

// simulate runs scenarios in sequence. The 20 s of recovery after the last one get their own row.
func (s *simulation) simulate(all []scenario, row func(simRow)) {
	s.run(5 * time.Second)
	for i, x := range all {
		s.reset()
		row(s.row(x.what, x.run(s)))
		var dead []int32
		for _, a := range s.agents {
			if a.isStopped(s.now) {
				dead = append(dead, a.node)
			}
		}
		s.reset()
		s.restart(0, dead...)
		s.part(0, s.every(1)...)
		s.run(20 * time.Second)
		if i == len(all)-1 {
			row(s.row("after that, in 20 s", 0))
		}
	}
}

// TestSimulatedClusterFindsDeadNodesAlone runs all scenarios with a hundred nodes; make sim-nodes
// does so with thousands.
func TestSimulatedClusterFindsDeadNodesAlone(t *testing.T) {
	newSimulation(100, 0.01).simulate(scenarios(10*time.Minute, 5), func(r simRow) {
		if r.missing != 0 || r.alarms != 0 || r.unreachable != 0 {
			t.Errorf("%s: %d times an agent did not find a dead node, %d times it held one for lost that answers, %d times one that it could not reach", r.what, r.missing, r.alarms, r.unreachable)
		}
		limit, bytes := 1600*time.Millisecond, 6000.0
		if strings.HasPrefix(r.what, "a third") {
			limit = 4 * time.Second // observers of dead nodes are dead
		}
		if strings.HasPrefix(r.what, "a third") || strings.HasPrefix(r.what, "the halves") || strings.HasPrefix(r.what, "after") {
			bytes = 40_000
		}
		if r.worst > limit || r.sent > bytes {
			t.Errorf("%s: a dead node is lost after %v, at most %v is right; each agent sends %.0f bytes a second, at most %.0f are right", r.what, r.worst, limit, r.sent, bytes)
		}
	})
}
