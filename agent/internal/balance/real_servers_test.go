//go:build integration

package balance

import (
	"fmt"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/lbmodel"
)

var (
	meanOfLeastOfAll = figure("mean/least-of-all", func(t contest) float64 {
		return t.mean / runModel(t.sim.scenario, t.sim.requests(), lbmodel.LeastRequest(3*t.sim.pods)).mean
	})
	lastShare        = figure("last-share", func(t contest) float64 { return t.shares[t.sim.pods-1] })
	largestShortfall = figure("largest-shortfall", func(t contest) float64 { return 1 - slices.Min(t.shares) })
)

func realistic(r realism) func(*scenario) { return func(s *scenario) { s.realism = r } }

func realServerScenarios() (all []namedScenario) {
	add := func(name string, s scenario, targets ...target) { all = append(all, namedScenario{name, s, targets}) }
	four := func(faults ...fault) scenario {
		return usual(faults...).with(pods(4), rate(100), work(0.05), func(s *scenario) { s.spread, s.deadline = 0.05, 10 })
	}
	jvm := realistic(realism{coldCalls: 500, coldFactor: 5})
	joins := func(s *scenario) { s.added = 1 }
	slowStart := func(s *scenario) { s.slowStart = 20 }
	hiccup, fair := lasting(slower(1, 1, 20), 2), largestShortfall(0.3)

	add("warm-up", four().with(jvm, joins, counting(45, 15)), fair, demotionCount(0))
	add("warm-up/slow-start", four().with(jvm, joins, slowStart, counting(50, 15)), fair)
	add("warm-up/ten-nodes", four().with(jvm, joins, nodes(10), counting(60, 15)), fair)
	add("warm-up/long", four().with(realistic(realism{coldCalls: 2000, coldFactor: 10}), joins, counting(240, 15)), fair)
	add("warm-up/never", four().with(realistic(realism{coldCalls: 1e9, coldFactor: 10}), joins, counting(90, 30)), lastShare(0.05))
	add("warm-up/other-zone", four().with(jvm, joins, localPods(2), counting(140, 30)), ofRoundRobin(1.1), remotePercent(10))
	add("warm-up/rollout", four().with(jvm, counting(0, 120), func(s *scenario) { s.replaced, s.workers = 4, 4 }), ofRoundRobin(1))
	add("slow-start-beside-streams", four().with(joins, slowStart, counting(1, 5), manyStreams), lastShare(0.4))
	add("after-slow-start-beside-streams",
		four().with(pods(8), slowStart, counting(40, 20), manyStreams, func(s *scenario) { s.added = 6 }), fair)
	for _, n := range []int{1, 4} {
		name, later := fmt.Sprintf("/%d-nodes", n), counting(122, 15)
		add("cache"+name, four(hiccup).with(realistic(realism{cacheKeys: 3, cacheTime: 3, missFactor: 9}), nodes(n), later), fair)
		add("batching"+name,
			four(hiccup).with(realistic(realism{batchSize: 4, batchWait: 0.2}), work(0.01), nodes(n), later), fair)
	}
	add("one-10x/ten-minutes", usual(slower(1, 1, 10)).with(counting(0, 600)), ofPeakEWMA(1.1), firstShareOf(0.05), demotionCount(1))
	add("half-5x/ten-minutes", usual(slower(5, 1, 5)).with(counting(0, 600)), ofPeakEWMA(0.5))

	add("streams-hang", usual(hangs(1)).with(realistic(realism{streaming: true, earlyHeaders: true}), settled), failedPercent(0.3))
	add("streams-are-slow", usual(slower(1, 1, 10)).with(realistic(realism{streaming: true})), ofPeakEWMA(1.1))
	add("all-watches-expire", usual(hangs(10)).with(realistic(realism{streaming: true}), fromTheStart), demotionCount(0), fair)
	limited := []func(*scenario){pods(3), rate(40), realistic(realism{rateLimit: 20}), counting(20, 120)}
	add("rate-limits/zone", usual().with(limited...).with(localPods(1)), failedPercent(0.5))
	add("rate-limits/slow-pods", usual(slower(2, 1, 4)).with(limited...), failedPercent(0.5))

	add("pauses", usual(fault{pods: 10, share: 1, pause: 0.3, period: 6}).with(counting(15, 30)), meanOfLeastOfAll(1.1))
	busy := usual().with(work(0.04), func(s *scenario) { s.spread = 1 }, loaded(1, 0.8), counting(15, 30))
	add("busy-long-tail", busy, meanOfLeastOfAll(1.1))
	add("busy-then-one-fails", busy.with(withFault(fails(1, 1)), counting(0, 30), func(s *scenario) { s.start, s.deadline = 30, 5 }),
		failedPercent(1))
	add("thousand-pods", usual(fails(50, 1)).with(pods(1000), rate(150), counting(40, 30)), failedPercent(0.5))
	return all
}

// Envoy fixes a pod's next turn when it picks the pod, so a burst at a high bias would postpone that turn for long.
func TestPodGetsCallsSoonAfterBurst(t *testing.T) {
	const burstAt, burstTime, streams = 30, 0.2, 100
	s := usual(slower(1, 1, 1.5)).with(pods(3), rate(100), work(0.04), func(s *scenario) {
		s.start, s.settle, s.length = 0, burstAt+2, 2
	})
	for s.seed = range uint64(*seeds) {
		a := newAgents(s)
		a.sim.after(burstAt, func() {
			if bias := a.nodes[0].pools[poolID("shop")].published.bias; bias != busyBias {
				t.Fatalf("the bias is %v, want %v", bias, busyBias)
			}
			a.sim.active[0][2] += streams
		})
		a.sim.after(burstAt+burstTime, func() { a.sim.active[0][2] -= streams })
		if shares := a.sim.run(s.requests()).shares; shares[2] < 0.5 {
			t.Errorf("seed %d: the shares after the burst are %.2f", s.seed, shares)
		}
	}
}
