package lbmodel

import (
	"slices"
	"time"
)

const (
	breakerFailures, breakerMinCalls     = 7, 5
	breakerSuccessRate, breakerWindow    = 0.8, 10 * time.Second
	breakerMinBackoff, breakerMaxBackoff = time.Second, time.Minute
)

// breaker opens after consecutive failures, or at a low success rate. After each backoff, it admits one probe.
type breaker struct {
	consecutive      int
	calls, successes []time.Duration // within breakerWindow
	backoff, probeAt time.Duration   // 0 while the breaker is closed
}

func (b *breaker) isOpen() bool { return b.backoff > 0 }

func (b *breaker) admits(now time.Duration, inFlight int) bool {
	return !b.isOpen() || now >= b.probeAt && inFlight == 0
}

func (b *breaker) record(now time.Duration, ok bool) {
	switch {
	case now < b.probeAt: // the call began before the breaker opened
	case b.isOpen() && ok:
		*b = breaker{}
	case b.isOpen() || b.trips(now, ok):
		b.backoff = min(max(2*b.backoff, breakerMinBackoff), breakerMaxBackoff)
		b.probeAt = now + b.backoff
	}
}

// trips counts a call, and reports whether the breaker must open.
func (b *breaker) trips(now time.Duration, ok bool) bool {
	b.calls, b.consecutive = append(b.calls, now), b.consecutive+1
	if ok {
		b.successes, b.consecutive = append(b.successes, now), 0
	}
	recent := func(times []time.Duration) []time.Duration {
		first, _ := slices.BinarySearch(times, now-breakerWindow)
		return times[first:]
	}
	b.calls, b.successes = recent(b.calls), recent(b.successes)
	return b.consecutive >= breakerFailures ||
		len(b.calls) >= breakerMinCalls && float64(len(b.successes)) < breakerSuccessRate*float64(len(b.calls))
}
