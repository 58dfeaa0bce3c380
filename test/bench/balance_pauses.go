package main

import "time"

// pauseScenarios have pauses and queues that are over before an agent could react. The baseline is an Envoy that
// compares the active requests of all pods.
func pauseScenarios() []*scenario {
	ways := []way{fingerpost, leastOfAll}
	counted := countedBetween(15*time.Second, 45*time.Second)
	checks := []check{
		relative(meanLatency, 1.1, leastOfAll.name, 0),
		{figure: p99, baseline: leastOfAll.name},
		atMost(machineBusy, busyLimit),
	}
	return []*scenario{
		newScenario("all-pause", ways, checks, logNormal, counted, allPause),
		newScenario("busy-long-tail", ways, checks, logNormal, counted, busyLongTail),
	}
}

// allPause stops each pod for 300 ms in every 6 s. The golden ratio spreads the phases, counted from the fault's start.
func allPause(s *scenario) {
	const pause, period = 300 * time.Millisecond, 6 * time.Second
	s.fault = func(i int, b *behavior) {
		b.pause, b.period, b.phase = pause, period, time.Duration(i)*period*618/1000-s.faultStart
	}
}

// busyLongTail makes the pods serve calls of very different sizes, one at a time, at 80% of their capacity.
func busyLongTail(s *scenario) {
	s.work, s.sigma, s.workers = 4*usualWork, 1, 1
	s.rate = 0.8 * float64(s.pods) * s.capacity(s.work)
}
