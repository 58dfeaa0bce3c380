package balance

import (
	"fmt"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// surgeTo returns a Service for 120 calls per second whose load changes from 80% for 30 seconds.
func surgeTo(load float64, changes ...func(*scenario)) scenario {
	s := scenario{
		pods: 3, workers: 2, nodes: 1, sidecars: 1, work: 0.05, methods: []float64{1}, deadline: 1,
		start: 5, settle: 10, length: 20,
		surge: surge{sheds: true, finishesStarted: true, coolDown: 20},
	}.with(changes...)
	s.rate, s.calmRate = load*s.capacity(), min(load, 0.8)*s.capacity()
	return s
}

func clients(nodes, sidecars int) func(*scenario) {
	return func(s *scenario) { s.nodes, s.sidecars = nodes, sidecars }
}

func withFault(f fault) func(*scenario) { return func(s *scenario) { s.faults = []fault{f} } }

func dependency(wait, jitter float64) func(*scenario) {
	return func(s *scenario) { s.dependency, s.jitter = wait, jitter }
}

func keepsExpired(s *scenario)    { s.keepsExpired = true }
func retryingClients(s *scenario) { s.clientRetries = 2 }
func manyStreams(s *scenario)     { s.streams = 60 }
func firstPodIsNear(s *scenario)  { s.near = 1 }
func withoutShedding(s *scenario) { s.sheds = false }

func mixedDeadlines(s *scenario) {
	s.methods, s.work, s.deadline, s.ownDeadlines = []float64{1, 1, 4}, 0.03, 0.5, true
}

func runAgents(s scenario) *agents {
	a := newAgents(s)
	a.sim.run(s.requests())
	return a
}

// overSeeds returns the sorted values of each figure.
func overSeeds(s scenario, figures ...func(*simulation) float64) [][]float64 {
	values := make([][]float64, len(figures))
	for s.seed = range uint64(max(*seeds/10, 1)) {
		sim := runAgents(s).sim
		for i, f := range figures {
			values[i] = append(values[i], f(sim))
			slices.Sort(values[i])
		}
	}
	return values
}

func shedCalls(s *simulation) float64   { return float64(s.shed) }
func failedCalls(s *simulation) float64 { return s.result().failed }

func TestSheddingKeepsGoodputAndEnds(t *testing.T) {
	check := func(name string, want float64, s scenario) {
		got := overSeeds(s, (*simulation).goodput, (*simulation).releaseTime)
		log := t.Logf
		if got[0][len(got[0])/2] < want || got[0][0] < want-10 || slices.Max(got[1]) > 10 {
			log = t.Errorf
		}
		log("%s: goodput %.0f%%, at least %.0f%% (want %.0f%%); released within %.1f s",
			name, got[0][len(got[0])/2], got[0][0], want, slices.Max(got[1]))
	}
	for _, load := range []float64{1.2, 2} {
		for _, keeps := range []bool{false, true} {
			server := func(s *scenario) { s.keepsExpired = keeps }
			name := fmt.Sprintf("load %v, keeps expired calls %t, ", load, keeps)
			for _, c := range [][2]int{{1, 1}, {8, 1}, {1, 30}, {3, 10}, {30, 1}} {
				check(fmt.Sprintf("%s%dx%d clients", name, c[0], c[1]), 90, surgeTo(load, server, clients(c[0], c[1])))
			}
			check(name+"mixed deadlines", 80, surgeTo(load, server, clients(4, 2), mixedDeadlines))
			check(name+"retries", 80, surgeTo(load, server, clients(4, 2), retryingClients))
		}
	}
	check("streams", 90, surgeTo(2, manyStreams))
	check("unreported streams", 90, surgeTo(2, func(s *scenario) { s.unreportedStreams = 60 }))
	check("streams on one pod", 90, surgeTo(2, manyStreams, func(s *scenario) { s.podsWithoutStreams = 2 }))
	for _, share := range []float64{0.3, 0.5, 0.75} {
		check(fmt.Sprint("cheap calls ", share), 85, surgeTo(2, func(s *scenario) { s.cheap = share }))
		check(fmt.Sprint("cheap calls, keeps expired ", share), 85, surgeTo(2, keepsExpired, func(s *scenario) { s.cheap = share }))
	}
	check("a patient caller", 90, surgeTo(2, clients(1, 2), func(s *scenario) { s.firstDeadline = 20 }))
	check("an impatient caller", 70, surgeTo(2, clients(1, 8), func(s *scenario) { s.firstDeadline = 0.02 }))
	check("one pod", 90, surgeTo(2, pods(1), keepsExpired))
	check("high call rate", 90, surgeTo(2, work(0.005), clients(1, 8), keepsExpired))
	check("no calls before", 90, surgeTo(2, fromTheStart, keepsExpired))
	check("five times the capacity", 90, surgeTo(5, keepsExpired, counting(20, 20)))
	check("slow dependency", 85, surgeTo(2, fromTheStart, dependency(0.4, 0)))
	check("dependency slows down too", 80, surgeTo(2, dependency(0.5, 0)))
	check("a backlog that outlasts the patience", 90,
		surgeTo(2, keepsExpired, counting(150, 20)).with(withFault(lasting(slower(3, 1, 10), 2.5))))
	check("zones by priority", 90, surgeTo(2, firstPodIsNear))
	check("zones by weight", 90, surgeTo(2, localPods(1)))
	check("five minutes", 90, surgeTo(1.2, clients(8, 1), keepsExpired, counting(10, 300)))
}

// The pods' backlogs end at different times, so in some runs the last one looks like a fault.
func TestPodGetsCallsAgainAfterItsBacklog(t *testing.T) {
	s, misses := surgeTo(2, keepsExpired), 0
	for s.seed = range uint64(100) {
		if runAgents(s).sim.goodput() < 95 {
			misses++
		}
	}
	if misses > 2 {
		t.Errorf("the goodput was below 95%% in %d of 100 runs", misses)
	}
}

func TestNothingIsShedWithoutAnOverload(t *testing.T) {
	for name, s := range map[string]scenario{
		"ten minutes":           surgeTo(0.8, counting(0, 600)),
		"idle streams":          surgeTo(0.8, manyStreams),
		"one slow pod":          surgeTo(0.75, withFault(slower(1, 1, 10))),
		"one of two pods hangs": surgeTo(0.5, pods(2), withFault(hangs(1))),
		"slower dependency":     surgeTo(0.8, dependency(0.4, 0)),
		"a fifth of calls hang": usual(slower(10, 0.2, hangFactor)).with(func(s *scenario) { s.sheds = true }),
		"a full zone, priority": surgeTo(0.6, firstPodIsNear),
		"a full zone, weights":  surgeTo(0.6, localPods(1)),
	} {
		for _, nodes := range []int{1, 8} {
			if shed := overSeeds(s.with(clients(nodes, 1)), shedCalls)[0]; slices.Max(shed) > 0 {
				t.Errorf("%s, %d nodes: shed %v calls", name, nodes, shed)
			}
		}
	}
}

func TestOneCallersOrMethodsTroubleShedsNoOtherCalls(t *testing.T) {
	isOther, isCheap := func(a attempt) bool { return a.sidecar > 0 }, func(a attempt) bool { return a.method == cheapMethod }
	idle := usual().with(work(0.5), rate(50), clients(1, 2), func(s *scenario) { s.sheds, s.deadline, s.spread = true, 10, 0.1 })
	for name, c := range map[string]struct {
		scenario
		isHealthy func(attempt) bool
	}{
		"too short a deadline": {idle.with(func(s *scenario) { s.firstDeadline = 0.3 }), isOther},
		"a tight deadline":     {idle.with(func(s *scenario) { s.firstDeadline = 0.51 }), isOther},
		"a long tail":          {idle.with(work(0.07), counting(0, 120), func(s *scenario) { s.firstDeadline, s.spread = 0.13, 0.9 }), isOther},
		"a dependency hangs":   {idle.with(withFault(hangs(10)), func(s *scenario) { s.cheap, s.deadline = 0.2, 2 }), isCheap},
		"a cheap caller":       {surgeTo(4, clients(1, 2), func(s *scenario) { s.firstIsCheap = true }), isCheap},
		"a rare method":        {surgeTo(2, pods(1), func(s *scenario) { s.cheap = 0.95 }), isCheap},
	} {
		for c.seed = range uint64(3) {
			if slices.ContainsFunc(runAgents(c.scenario).sim.attempts, func(a attempt) bool { return a.result == Shed && c.isHealthy(a) }) {
				t.Errorf("%s, seed %d: healthy calls were shed", name, c.seed)
			}
		}
	}
}

func TestSpillOverServesAllCallsAndEnds(t *testing.T) {
	s := surgeTo(0.6, firstPodIsNear, counting(10, 120))
	s.calmRate, s.coolDown = 0.05*s.capacity(), 300
	a := runAgents(s)
	if failed, steering := failedCalls(a.sim), a.nodes[0].steering; failed > 1 || steering != nil && steering.SpillOver {
		t.Errorf("%.1f%% of the calls failed, and the final steering is %+v", failed, steering)
	}
}

func TestFutileSheddingIsSuspended(t *testing.T) {
	s := surgeTo(0.5, dependency(0.5, 0.6), counting(0, 70))
	with, without := overSeeds(s, failedCalls)[0], overSeeds(s.with(withoutShedding), failedCalls)[0]
	t.Logf("with latency near the deadline, %.0f%% of the calls fail, and %.0f%% without shedding", with, without)
	if median := len(with) / 2; with[median] > without[median]+6 {
		t.Error("shedding cost over 6% of the calls")
	}
}

// Most admitted calls meet their deadline, so a node with few samples often sees several successes in a row.
func TestLuckySamplesDoNotProlongFutileShedding(t *testing.T) {
	for _, nodes := range []int{1, 4} {
		s := surgeTo(0.5, dependency(0.4, 0.65), counting(0, 30), clients(nodes, 1))
		for s.seed = range uint64(20) {
			with, without := failedCalls(runAgents(s).sim), failedCalls(runAgents(s.with(withoutShedding)).sim)
			if with > without+25 {
				t.Errorf("%d nodes, seed %d: %.0f%% of the calls fail, and %.0f%% without shedding", nodes, s.seed, with, without)
			}
		}
	}
}

// The dependency keeps the latency above the target, so only the end of the collapse shows that shedding helps.
func TestSheddingThatEndsACollapseIsNotFutile(t *testing.T) {
	s := surgeTo(2, dependency(0.5, 0.3), counting(10, 60), clients(30, 1))
	for s.seed = range uint64(5) {
		if got := runAgents(s).sim.goodput(); got < 65 {
			t.Errorf("seed %d: the goodput is %.0f%%, want 65%%", s.seed, got)
		}
	}
}

func TestLimitStaysBelowMaxRequests(t *testing.T) {
	if got := runAgents(surgeTo(2, func(s *scenario) { s.maxRequests = 100 })).sim.highestLimit; got == 0 || got >= 100 {
		t.Errorf("the highest limit was %d, want 1 to 99", got)
	}
}

func TestOverloadIsReported(t *testing.T) {
	for want, s := range map[string]scenario{
		"":                            surgeTo(0.8),
		callstats.OverloadUnprotected: surgeTo(2, withoutShedding),
		callstats.OverloadShedding:    surgeTo(2),
		callstats.OverloadSpilling:    surgeTo(0.6, firstPodIsNear),
		callstats.OverloadSuspended:   surgeTo(0.5, dependency(0.5, 0.6)),
	} {
		s.coolDown = 0
		a, got := runAgents(s), ""
		if o := a.nodes[0].report(a.time())[0].Overload; o != nil {
			got = o.State
		}
		if got != want || !s.sheds && a.sim.shed > 0 {
			t.Errorf("the state is %q after %d shed calls, want %q", got, a.sim.shed, want)
		}
	}
}
