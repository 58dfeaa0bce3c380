//go:build integration

package balance

import (
	"cmp"
	"fmt"
	"math"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

// recoveryTime is how long after its fault or its cold start a pod must have its share, in seconds.
const recoveryTime = 120

// isHealthy reports whether a pod has been like its peers for long enough at a time.
func (s *simulation) isHealthy(pod int, at float64) bool {
	for _, f := range s.faults {
		isOver := f.lasts > 0 && at > s.start+f.lasts+recoveryTime
		if !isOver && f.pods < s.pods && (f.moves > 0 || f.affects(pod, s.pods, 0)) {
			return false
		}
	}
	return at > s.servers[pod].startedAt+s.slowStart+recoveryTime*oneIf(s.coldCalls > 0)
}

// lowestFinalShare returns the lowest share of a healthy pod, relative to the healthy pods of its zone. It counts the last
// 20 seconds, or as many more as give the pods 100 calls each. It returns 1 if there are not enough calls or pods.
func (s *simulation) lowestFinalShare() float64 {
	lowest, firstZone := 1.0, cmp.Or(s.local, s.near, s.ready)
	for _, zone := range [][2]int{{0, firstZone}, {firstZone, s.ready}} {
		calls, rest := make([]float64, s.pods), s.attempts
		for from := s.end() - 20; from >= s.start; from -= 5 {
			for ; len(rest) > 0 && rest[len(rest)-1].at >= from; rest = rest[:len(rest)-1] {
				calls[rest[len(rest)-1].pod] += oneIf(rest[len(rest)-1].result != Shed)
			}
			mean, least := fading.Mean{}, math.Inf(1)
			for pod := zone[0]; pod < zone[1]; pod++ {
				if s.isHealthy(pod, from) {
					mean.Add(calls[pod], 1)
					least = min(least, calls[pod])
				}
			}
			if mean.Or(0) >= 100 {
				lowest = min(lowest, least/mean.Or(0))
				break
			}
		}
	}
	return lowest
}

// brokenPromise describes an option that did not do what it says, or returns "".
func (s *simulation) brokenPromise(roundRobin result) string {
	var starting, far, shed fading.Mean
	for _, a := range s.attempts {
		if s.deadlineOf(a.request) >= s.deadline {
			shed.Count(a.result == Shed, 1)
		}
		if a.at > s.start && a.at < s.start+s.slowStart/2 {
			starting.Count(a.pod >= s.pods-s.added, 1)
		}
		if a.at > s.end()-20 {
			far.Count(a.pod >= s.local+s.near, 1)
		}
	}
	even := float64(s.added) / float64(s.pods)
	zoneCopes := len(s.faults) == 0 && s.rateLimit == 0 && s.load() < 0.4*float64(s.local+s.near)/float64(s.pods)
	switch {
	case len(s.faults) == 0 && even*starting.Weight > 30 && starting.Or(0) > even:
		return fmt.Sprintf("pods in slow start got %.2f of an even share", starting.Or(0)/even)
	case zoneCopes && s.rate > 10*float64(s.nodes) && far.Or(0) > 0.25:
		return fmt.Sprintf("%.0f%% of the calls left the zone", 100*far.Or(0))
	case roundRobin.failed < failureMargin && 100*shed.Or(0) > failureMargin:
		return fmt.Sprintf("%.1f%% of the calls were shed", 100*shed.Or(0))
	}
	return ""
}
