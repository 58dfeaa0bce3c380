//go:build integration

package balance

import "fmt"

// deepestDip is the largest part of an even share that a pod lacks in any 50 successive good calls per pod. It ignores
// pods with a fault.
var deepestDip = figure("deepest-dip", func(t contest) float64 {
	const perPod = 50
	first := 0
	for _, f := range t.sim.faults {
		first += f.pods
	}
	var picks []int
	for _, a := range t.sim.attempts {
		if a.outcome == Succeeded && a.pod >= first {
			picks = append(picks, a.pod)
		}
	}
	window, fewest := perPod*(t.sim.pods-first), perPod
	calls := make([]int, t.sim.pods)
	for i, pod := range picks {
		calls[pod]++
		if i >= window {
			left := picks[i-window]
			calls[left]--
			fewest = min(fewest, calls[left])
		}
	}
	return 1 - float64(fewest)/perPod
})

func burstScenarios() (all []namedScenario) {
	add := func(name string, s scenario, targets ...target) {
		all = append(all, namedScenario{"bursts/" + name, s, targets})
	}
	service := func(n int, b bursts, faults ...fault) scenario {
		return usual(faults...).with(pods(n), rate(11*float64(n)), work(0.2), counting(0, 40), func(s *scenario) {
			s.workers, s.spread, s.deadline, s.bursts = 4, 0.02, 10, b
		})
	}
	sizes := []struct {
		pods, size  int
		period, gap float64
	}{
		{2, 10, 3.5, 0.001}, {4, 4, 3.5, 0.001}, {4, 10, 3.5, 0.001}, {4, 10, 0.5, 0.001}, {4, 10, 15, 0.05},
		{4, 200, 10, 0.01}, {16, 5, 3.5, 0.001}, {16, 12, 3.5, 0.001}, {16, 100, 2, 0.001}, {50, 100, 10, 0.002},
	}
	for kind, outcome := range map[string]Outcome{"failed": Failed, "rejected": Rejected} {
		for _, c := range sizes {
			name := fmt.Sprintf("%s/%d-pods-%d-every-%gs", kind, c.pods, c.size, c.period)
			s := service(c.pods, bursts{c.size, c.period, c.gap, outcome})
			add(name, s, deepestDip(0.5), demotionCount(0))
			if outcome == Failed { // load reports do not tell the two apart
				continue
			}
			for _, l := range libraries {
				add(name+"/"+l.name, s.with(proxyless(l)), deepestDip(0.6), demotionCount(0))
			}
		}
		b := bursts{10, 3.5, 0.001, outcome}
		faulty := fault{pods: 1, share: 1, outcome: outcome}
		add(kind+"/one-faulty-pod", service(5, b, faulty), deepestDip(0.5), failedPercent(1), demotionCount(1))
	}
	add("most-fail-at-times", usual(fails(7, 0.3)).with(counting(5, 30)), failedPercent(1))
	for _, l := range libraries {
		add("zone-fails/"+l.name, usual(fails(3, 1)).with(proxyless(l), localPods(3), counting(10, 30), func(s *scenario) {
			s.start = 90
		}), failedPercent(10))
	}
	return all
}
