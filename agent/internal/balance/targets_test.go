//go:build integration

package balance

import (
	"fmt"
	"slices"
	"testing"
)

// contest is a scenario's result with Fingerpost, and with the other algorithms.
type contest struct {
	result
	baselines
	*agents
}

func runContest(s scenario) contest {
	requests, a := s.requests(), newAgents(s)
	return contest{a.sim.run(requests), runBaselines(s, requests), a}
}

// target is an upper limit for the median of a figure.
type target struct {
	name   string
	figure func(contest) float64
	limit  float64
}

func figure(name string, f func(contest) float64) func(limit float64) target {
	return func(limit float64) target { return target{name, f, limit} }
}

var (
	ofRoundRobin     = figure("p99/round-robin", func(t contest) float64 { return t.p99 / t.roundRobin.p99 })
	ofLeastRequest   = figure("p99/least-request", func(t contest) float64 { return t.p99 / t.leastRequest().p99 })
	ofPeakEWMA       = figure("p99/peak-EWMA", func(t contest) float64 { return t.p99 / t.peakEWMA().p99 })
	failedPercent    = figure("failed%", func(t contest) float64 { return t.failed })
	failedRatio      = figure("failed/least-request", func(t contest) float64 { return t.failed / t.leastRequest().failed })
	remotePercent    = figure("remote%", func(t contest) float64 { return t.remote })
	largestShare     = figure("largest-share", contest.largestShare)
	firstShareOf     = figure("first-share", func(t contest) float64 { return t.shares[0] })
	firstShortfall   = figure("first-shortfall", func(t contest) float64 { return 1 - t.shares[0] })
	findingRate      = figure("findings/min", func(t contest) float64 { return 60 * float64(t.findings) / t.sim.length })
	undemoted        = figure("nodes-without-demotion", func(t contest) float64 { return float64(t.sim.nodes) - t.demotions() })
	firstHalfPercent = figure("first-half%", func(t contest) (percent float64) {
		for _, share := range t.shares[:t.sim.pods/2] {
			percent += 100 * share / float64(t.sim.pods)
		}
		return percent
	})
	demotionCount = figure("demotions", contest.demotions)
	updateRate    = figure("updates/min", func(t contest) float64 {
		return 60 * float64(t.updates) / t.sim.length / float64(t.sim.nodes)
	})
)

// settled counts calls from 5 s after the fault, and has uniformly distributed work.
func settled(s *scenario) { s.spread, s.settle, s.length = 0, 5, max(20, 4000/s.rate) }

// unequal makes half of the pods 2 and the others 5 times slower, with one worker each, at 70% load.
func unequal(s *scenario) {
	s.faults = []fault{slower(s.pods, 1, 2), slower(s.pods/2, 1, 2.5)}
	loaded(1, 0.7)(s)
}

type namedScenario struct {
	name string
	scenario
	targets []target
}

func namedScenarios() (all []namedScenario) {
	add := func(name string, s scenario, targets ...target) { all = append(all, namedScenario{name, s, targets}) }
	oneSlow, noneFails, noDemotion := slower(1, 1, 10), failedPercent(0), demotionCount(0)

	add("healthy", usual().with(counting(0, 600)), ofRoundRobin(1.05), largestShare(1.1), noDemotion, updateRate(2))
	add("healthy-long-tail", usual().with(longTail, counting(0, 600)),
		ofRoundRobin(1.05), largestShare(1.1), noDemotion, updateRate(8))
	add("healthy-with-errors",
		usual().with(counting(0, 120), func(s *scenario) { s.errors, s.notFound, s.misses = 0.02, 0.3, 0.1 }),
		largestShare(1.1), noDemotion, updateRate(12))
	add("healthy-busy", usual().with(work(0.1), loaded(4, 0.8), nodes(10), counting(0, 120)),
		ofRoundRobin(1.05), noDemotion, updateRate(10))
	add("healthy-wide", usual().with(pods(20), nodes(50), rate(500), counting(30, 60)), findingRate(20), updateRate(1))
	add("healthy-wide-noisy",
		usual().with(pods(20), nodes(50), rate(500), counting(30, 60), longTail, func(s *scenario) { s.errors = 0.005 }),
		findingRate(40), updateRate(12), largestShare(1.1))
	stalls := fault{pods: 10, share: 1, pause: 0.1, period: 4.7, together: true}
	add("healthy-with-stalls", usual(stalls).with(counting(0, 300)), largestShare(1.1), noDemotion, updateRate(8))
	quick := []func(*scenario){pods(2), rate(500), work(0.0005)}
	add("healthy-with-scheduling-delays", usual(lasting(slower(1, 0.1, 16), 0.4)).with(quick...).with(counting(0, 2)),
		largestShare(1.1), noDemotion)
	add("lasting-scheduling-delays", usual(slower(1, 0.3, 16)).with(quick...).with(counting(5, 10)), firstShareOf(0.3))
	add("half-5x-with-stalls", usual(slower(5, 1, 5), stalls).with(counting(2, 30)), firstHalfPercent(1))
	add("zone-with-stalls", usual(stalls).with(nodes(4), localPods(3)), remotePercent(5))
	add("demoted/slow", usual(oneSlow).with(counting(0, 10)), undemoted(0))
	add("demoted/3x", usual(slower(1, 1, 3)).with(counting(0, 20)), undemoted(0))
	add("demoted/hangs", usual(hangs(1)).with(counting(0, 20)), undemoted(0))
	add("demoted/few-calls", usual(oneSlow).with(rate(25), counting(0, 20)), undemoted(0))
	add("demoted/from-the-start", usual(slower(1, 1, 30)).with(pods(3), rate(25), fromTheStart, counting(0, 12)), undemoted(0))
	add("demoted/30-sidecars", usual(oneSlow).with(nodes(3), counting(0, 20), func(s *scenario) { s.sidecars = 10 }),
		undemoted(0), demotionCount(3))
	add("one-10x", usual(oneSlow), ofPeakEWMA(1.1), demotionCount(1), updateRate(60))
	add("one-3x", usual(slower(1, 1, 3)), ofPeakEWMA(1.1))
	add("one-throttled", usual(slower(1, 0.3, 10)), ofPeakEWMA(1.1))
	add("moving", usual(fault{pods: 1, share: 1, factor: 10, moves: 5}), ofPeakEWMA(1.1))
	add("half-5x", usual(slower(5, 1, 5)), ofPeakEWMA(0.5))
	add("half-5x-from-the-start", usual(slower(5, 1, 5)).with(fromTheStart), ofPeakEWMA(0.5))
	add("one-fails", usual(fails(1, 1)), failedPercent(0.15))
	add("one-fails-8%", usual(fails(1, 0.08)), failedPercent(0.15))
	add("half-fail", usual(fails(5, 1)), failedPercent(1))
	add("half-of-40-fail", usual(fails(20, 1)).with(pods(40)), failedPercent(3))
	add("half-of-40-5x", usual(slower(20, 1, 5)).with(pods(40), counting(5, 30)), ofPeakEWMA(0.5))
	add("one-fails-concurrent", usual(fails(1, 1)).with(work(0.1), rate(1000), counting(2, 10)), failedPercent(0.1))
	add("one-3x-concurrent", usual(slower(1, 1, 3)).with(work(0.05), rate(1000), counting(2, 10)), firstShareOf(0.05))
	add("most-fail-from-the-start", usual(fails(8, 1)).with(fromTheStart), failedPercent(1))
	add("one-rejects", usual(rejects(1, 1)).with(pods(3), rate(50), work(0.2), fromTheStart), failedPercent(1))
	for _, n := range []int{1, 10} {
		name := fmt.Sprintf("unequal-%d-nodes", n)
		add(name, usual().with(unequal, nodes(n)), ofPeakEWMA(1.1), noneFails, updateRate(120))
		add(name+"-from-the-start", usual().with(unequal, nodes(n), func(s *scenario) { s.start = 0 }),
			ofPeakEWMA(1.1), noneFails)
	}
	add("wide-10x", usual(slower(4, 1, 10)).with(pods(40), nodes(10)), ofPeakEWMA(2.0/3))
	add("wide-fail", usual(fails(4, 1)).with(pods(40), nodes(10)), failedPercent(0.8))

	add("zone-idle", usual().with(nodes(4), localPods(3), loaded(4, 0.05)),
		remotePercent(5), ofPeakEWMA(1.05), updateRate(20))
	add("zone-idle-long-tail", usual().with(localPods(3), longTail, counting(10, 120)), remotePercent(10))
	add("zone-overloaded", usual().with(nodes(4), localPods(2), loaded(1, 0.3)), noneFails, ofPeakEWMA(1.4))
	add("zone-slows-down",
		usual(slower(10, 1, 5)).with(nodes(4), localPods(2), loaded(4, 0.4), func(s *scenario) { s.start = 20 }),
		noneFails, ofPeakEWMA(1.5))
	add("zone-near-capacity", usual().with(pods(4), localPods(1), work(0.08), func(s *scenario) { s.spread = 0.2 },
		loaded(8, 0.26), counting(0, 180)), ofRoundRobin(1.3))
	add("zone-fails", usual(fails(3, 1)).with(localPods(3), counting(2, 30)), failedPercent(0.5))
	add("zone-loses-a-pod", usual(fails(1, 1)).with(localPods(3), counting(5, 30)), failedPercent(0.3), remotePercent(7))

	add("settled/one-slow", usual(oneSlow).with(settled), ofPeakEWMA(1.2))
	add("settled/few-calls", usual(oneSlow).with(rate(25), settled), ofPeakEWMA(1.2), firstShareOf(0.05))
	add("settled/one-hangs", usual(hangs(1)).with(settled), failedPercent(0.3))
	add("settled/unequal", usual().with(settled, unequal), ofPeakEWMA(1), noneFails)
	add("settled/unequal-3-pods", usual().with(pods(3), settled, unequal, settled), ofLeastRequest(1.05), noneFails)
	add("settled/unequal-30-pods", usual().with(pods(30), settled, unequal), ofLeastRequest(1.05), noneFails)
	add("settled/unequal-50-ms", usual().with(work(0.05), settled, unequal, settled), ofLeastRequest(1.05))
	add("settled/retried", usual(fails(1, 0.5)).with(settled, func(s *scenario) { s.retries = true }), firstShareOf(0.1))
	add("settled/alone-slow", usual(oneSlow).with(settled, func(s *scenario) { s.near = 1 }), firstShareOf(0.1))
	add("settled/alone-fails", usual(fails(1, 1)).with(fromTheStart, func(s *scenario) { s.near = 1 }),
		firstShareOf(0.1))
	add("settled/slow-method",
		usual(fault{pods: 1, share: 1, factor: 10, method: 2}).with(settled, func(s *scenario) { s.methods = []float64{1, 1, 1} }),
		ofLeastRequest(1.05), demotionCount(1))
	add("cpu-limit",
		usual(fault{pods: 1, share: 1, pause: 0.05, period: 0.3}).with(pods(3), rate(23), work(0.001), counting(20, 30)),
		firstShareOf(0.3))
	add("cpu-limit-rare-pauses", usual(fault{pods: 1, share: 1, pause: 0.04, period: 0.33}).
		with(pods(3), rate(23), work(0.002), counting(20, 10)), firstShareOf(0.3))
	add("recovery", usual(lasting(oneSlow, 20)).with(counting(20+25, 5)), firstShortfall(0.1))
	add("recovery-few-calls", usual(lasting(oneSlow, 40)).with(rate(25), counting(40+100, 20)), firstShortfall(0.1))

	add("all-overloaded", usual(slower(10, 1, 6)).with(settled, loaded(1, 1.2)), failedRatio(1.05), noDemotion)
	add("all-fail", usual(fails(10, 1)), noDemotion, largestShare(1.2))
	add("all-flaky", usual(fails(10, 0.2)), noDemotion, largestShare(1.2))
	add("all-flaky-many-calls", usual(fails(10, 0.05)).with(rate(1500), counting(0, 10)), noDemotion, largestShare(1.3))
	add("all-slow", usual(slower(10, 1, 10)), noDemotion, largestShare(1.2))
	add("all-throttled", usual(slower(10, 0.2, 10)), noDemotion, largestShare(1.2))
	add("all-pause", usual(fault{pods: 10, share: 1, pause: 0.2, period: 4}), noDemotion, ofRoundRobin(1.1))
	add("one-is-fast", usual(slower(1, 1, 0.01)).with(work(0.03), fromTheStart), largestShare(2.5))
	// Speeds are compared with the fastest quarter of the pods, so maxGain applies only from that many fast pods.
	add("one-of-three-is-fast", usual(slower(1, 1, 0.01)).with(pods(3), rate(20), work(0.03), fromTheStart),
		largestShare(2.5))
	add("needed-slow-pods",
		usual(slower(5, 1, 4)).with(work(0.05), loaded(4, 0.88), nodes(3), func(s *scenario) { s.deadline = 3 }),
		noneFails, ofPeakEWMA(1.2))
	add("one-stream", usual().with(pods(2), work(0.001), fromTheStart, func(s *scenario) { s.streams = 1 }),
		largestShare(1.3))
	add("half-without-streams", usual().with(settled, func(s *scenario) { s.streams, s.replaced = 200, 5 }),
		largestShare(1.3))
	add("one-of-two-without-streams",
		usual().with(pods(2), settled, func(s *scenario) { s.streams, s.replaced = 40, 1 }),
		largestShare(1.2))
	add("new-pod-without-streams", usual().with(settled, func(s *scenario) { s.streams, s.replaced = 200, 1 }),
		largestShare(1.2))
	return all
}

func TestNamedScenariosMeetTheirTargets(t *testing.T) {
	for _, n := range slices.Concat(namedScenarios(), realServerScenarios(), burstScenarios(), proxylessScenarios()) {
		t.Run(n.name, func(t *testing.T) {
			t.Parallel()
			values := make([][]float64, len(n.targets))
			for n.seed = range uint64(*seeds) {
				contest := runContest(n.scenario)
				for i, target := range n.targets {
					values[i] = append(values[i], target.figure(contest))
				}
			}
			for i, target := range n.targets {
				slices.Sort(values[i])
				median, log := values[i][*seeds/2], t.Logf
				if median > target.limit {
					log = t.Errorf
				}
				log("%s: %.3g (worst %.3g), want at most %.3g", target.name, median, values[i][*seeds-1], target.limit)
			}
		})
	}
}
