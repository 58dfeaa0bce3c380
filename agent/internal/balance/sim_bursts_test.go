package balance

import (
	"cmp"
	"slices"
)

// bursts are additional requests of the first client that end with an error at any pod. The zero value adds none.
type bursts struct {
	size        int
	period, gap float64 // between two bursts, and between two requests of a burst
	outcome     Outcome
}

// addBursts returns the requests with the scenario's bursts, in the order of their times.
func (s *scenario) addBursts(requests []request) []request {
	b := s.bursts
	if b.size == 0 {
		return requests
	}
	for at := s.start; at < s.end(); at += b.period {
		for i := range b.size {
			requests = append(requests, request{at: at + float64(i)*b.gap, luck: 1, outcome: b.outcome})
		}
	}
	slices.SortStableFunc(requests, func(a, b request) int { return cmp.Compare(a.at, b.at) })
	return requests
}
