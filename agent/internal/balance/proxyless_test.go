//go:build integration

package balance

import (
	"math/rand/v2"
	"testing"
)

// runWithoutReports returns the result of the control.
func runWithoutReports(s scenario) result {
	s.withoutReports = true
	return newAgents(s).sim.run(s.requests())
}

var (
	ofControl = figure("p99/without-reports", func(t contest) float64 { return t.p99 / runWithoutReports(t.sim.scenario).p99 })

	proxylessUpdates = figure("updates/min", func(t contest) float64 {
		return 60 * float64(t.proxylessUpdates) / t.sim.length / float64(t.sim.nodes)
	})
)

var plain, missing, costly = step{work: 1}, step{work: 1, outcome: Rejected}, step{work: 10}

func repeats(sequence ...step) func(*scenario) { return func(s *scenario) { s.sequence = sequence } }

// periodicCallers repeat a sequence whose length shares a factor with the number of pods.
var periodicCallers = map[string]func(*scenario){
	"periodic-errors":          repeats(missing, plain),
	"periodic-rare-errors":     repeats(missing, plain, plain, plain),
	"periodic-errors-two-pods": func(s *scenario) { s.pods, s.sequence = 2, []step{missing, plain} },
	"periodic-cost-two-pods":   func(s *scenario) { s.pods, s.sequence = 2, []step{costly, plain} },
	"periodic-cost-concurrent": func(s *scenario) {
		*s = s.with(work(0.05), rate(200), repeats(costly, plain, plain, plain))
	},
	"periodic-cost-long-calls": func(s *scenario) {
		*s = s.with(work(0.1), repeats(costly, plain, plain, plain))
		s.deadline = 10
	},
	"periodic-mostly-errors": repeats(missing, missing, missing, plain),
	"periodic-cost":          repeats(costly, plain),
	"periodic-rare-cost":     repeats(costly, plain, plain, plain),
	"periodic-mild-cost":     func(s *scenario) { s.work, s.sequence = 0.03, []step{{work: 3}, plain} },
	"periodic-errors-fast":   func(s *scenario) { *s = s.with(pods(6), rate(300), repeats(missing, plain, plain)) },
	"periodic-cost-beside-streams": func(s *scenario) {
		s.streams, s.sequence = 4, []step{costly, plain}
	},
}

func proxylessScenarios() (all []namedScenario) {
	for _, l := range libraries {
		add := func(name string, s scenario, targets ...target) {
			all = append(all, namedScenario{"proxyless/" + l.name + "/" + name, s, targets})
		}
		of := func(faults ...fault) scenario { return usual(faults...).with(proxyless(l)) }
		streams := func(s *scenario) { s.streams = 3 }
		delay := 1 + 4*oneIf(l == grpcCore) // its reports are ten times as far apart
		quiet := []target{ofControl(1.1), largestShortfall(0.15), demotionCount(0), proxylessUpdates(2)}

		add("healthy", of().with(counting(0, 60)), quiet...)
		add("healthy-long-tail", of().with(longTail, counting(0, 60)), quiet...)
		add("healthy-busy", of().with(work(0.1), loaded(4, 0.8), counting(0, 60)), quiet...)
		add("not-found", of().with(func(s *scenario) { s.notFound = 0.3 }), quiet...)
		for name, change := range periodicCallers {
			worker := of().with(pods(4), rate(40), change)
			add(name, worker.with(counting(0, 400)), largestShortfall(0.1), demotionCount(0), proxylessUpdates(2))
			add(name+"-at-first", worker.with(counting(0, 30)), largestShortfall(0.15))
		}
		add("periodic-errors-and-one-fails", of(fails(1, 1)).with(pods(4), rate(40), repeats(missing, plain, plain, plain)),
			failedPercent(1+delay))
		add("streams", of().with(streams), ofControl(1.1), proxylessUpdates(0))
		add("one-stream", of().with(pods(3), counting(15, 400), func(s *scenario) { s.streams = 1 }), largestShortfall(0.1))
		add("new-pods-without-streams", of().with(counting(45, 30), func(s *scenario) { s.streams, s.podsWithoutStreams = 40, 5 }),
			largestShare(1.2))
		add("new-pod-for-long-calls", of().with(pods(4), rate(40), work(20), func(s *scenario) {
			s.spread, s.deadline, s.start, s.length, s.added = 0, 100, 60, 90, 1
		}), demotionCount(0), largestShortfall(0.25))
		add("all-fail", of(fails(10, 1)), demotionCount(0), largestShare(1.2))
		add("one-fails", of(fails(1, 1)), failedPercent(0.3*delay), undemoted(0), proxylessUpdates(12))
		add("one-fails-8%", of(fails(1, 0.08)), failedPercent(0.2+0.1*delay))
		add("half-fail", of(fails(5, 1)), failedPercent(2*delay))
		add("one-of-three-fails", of(fails(1, 1)).with(pods(3), rate(50), work(0.3), fromTheStart), failedPercent(delay))
		add("alone-fails", of(fails(1, 1)).with(fromTheStart, func(s *scenario) { s.near, s.settle = 1, 20 }), failedPercent(2*delay))
		add("one-hangs", of(hangs(1)).with(func(s *scenario) { s.deadline = 60 }), failedPercent(delay))
		add("one-10x-concurrent", of(slower(1, 1, 10)).with(work(0.05), rate(1000), counting(0, 20)), firstShareOf(0.15*delay))
		add("unequal", of().with(unequal), ofControl(1.1))
		add("unequal-streams", of().with(unequal, streams), ofRoundRobin(1.1))
		add("unequal-streams-later", of().with(unequal, streams, counting(30, 30)), ofControl(1.1))
		add("unequal-10-nodes", of().with(unequal, nodes(10)), ofControl(1.1))
		add("unequal-beside-sidecar", of().with(besideSidecar, unequal, counting(0, 90)), ofControl(1.1))
		add("one-fails-beside-sidecar", of(fails(1, 1)).with(besideSidecar), failedPercent(0.3))
		for name, f := range map[string]fault{"slow": slower(1, 1, 10), "failing": fails(1, 1), "hanging": hangs(1)} {
			add("recovery-from-"+name, of(lasting(f, 30)).with(counting(30+50, 10)), firstShortfall(0.15))
			add("recovery-with-few-calls-from-"+name, of(lasting(f, 30)).with(rate(20), counting(30+55, 60)), firstShortfall(0.2))
		}
		add("one-10x", of(slower(1, 1, 10)).with(counting(0, 30*delay)), map[library]target{
			grpcGo: ofPeakEWMA(1.25), grpcJS: firstShareOf(0.2), grpcCore: firstShareOf(0.9),
		}[l])
		if l != grpcCore {
			add("zone-idle", of().with(localPods(3), counting(90, 30)), remotePercent(20))
		}
	}
	return all
}

// generateProxyless makes all or some clients of a generated scenario proxyless.
func generateProxyless(seed uint64) scenario {
	g, s := generator{rand.New(rand.NewPCG(seed, 3))}, generate(seed)
	if g.chance(0.3) {
		s = generateRealistic(seed)
	}
	s.slowStart, s.sheds, s.nodes = 0, false, min(s.nodes, 12) // libraries have neither option
	if proxyless(libraries[g.IntN(len(libraries))])(&s); g.chance(0.4) {
		besideSidecar(&s)
	}
	return s
}

// A library's own picks can be worse than round robin, so a scenario passes if either is no better.
func TestGeneratedProxylessClients(t *testing.T) {
	noWorse := criterion{"as good as round robin or as without reports", 0.95, func(o outcome) float64 {
		return min(o.own.shortfall(o.roundRobin), o.own.shortfall(o.withoutReports))
	}}
	fewFailures := criterion{"as successful as round robin", 0.95, func(o outcome) float64 {
		return (o.own.failed - o.roundRobin.failed) / failureMargin
	}}
	fair := fairShares
	fair.share = 0.95
	checkGenerated(t, generateProxyless, *scenarios/2, true, noWorse, fewFailures, fair)
}
