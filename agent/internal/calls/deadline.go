package calls

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// A call that exceeds its deadline is ended by its caller or its server, so the sidecar counts it as canceled or reset.
// Only its access log entry has the deadline. Such calls are therefore held for one flush, and then reclassified.

// mayBeDeadline reports whether calls with this outcome may have exceeded their deadline.
func (k *outcomeKey) mayBeDeadline() bool {
	switch k.status {
	case callstats.StatusCancelled:
		return k.flags != ""
	case callstats.StatusUnavailable, callstats.StatusInternal: // before and after the response headers
		return k.flags == "UR"
	}
	return false
}

// countHeld counts a sidecar's held calls, reclassifying those that exceeded their deadline according to the access
// log.
func (s *state) countHeld(sc *sidecar, now time.Time) {
	for _, c := range sc.counters {
		if c.held.n == 0 && c.heldLatency.Buckets == nil {
			continue
		}
		if late := sc.takeLate(c.path, c.held.n); late > 0 {
			how := outcomeKey{callstats.StatusDeadlineExceeded, c.outcome.flags}
			to, _ := s.outcomeOf(&joined{row: c.outcome.row.rowKey, outcome: how})
			to.count(c.held.take(late), now)
			to.countLatency(takeSlowest(&c.heldLatency, late), now)
		}
		c.outcome = s.current(c.outcome)
		if c.held.n > 0 {
			c.outcome.count(c.held, now)
		}
		c.outcome.countLatency(c.heldLatency, now)
		c.held, c.heldLatency = batch{}, callstats.Latency{}
		s.changes++
	}
}

// countLatency adds the latencies of calls with this outcome, if there are any.
func (o *outcome) countLatency(l callstats.Latency, now time.Time) {
	if l.Count() > 0 {
		o.row.countLatency(o.status, l, now)
	}
}

// takeLate removes up to limit of the noted calls to a path, oldest first, and returns their number.
func (sc *sidecar) takeLate(path, limit uint64) (taken uint64) {
	for _, late := range []lateCalls{sc.lateBefore, sc.late} {
		if n := min(late[path], limit-taken); n > 0 {
			late[path] -= n
			taken += n
		}
	}
	return taken
}

// takeSlowest removes up to n of the slowest calls from a histogram, and returns them. The sum of the durations is
// divided in proportion to the bounds of the buckets.
func takeSlowest(l *callstats.Latency, n uint64) callstats.Latency {
	taken := callstats.Latency{Buckets: make([]uint64, len(l.Buckets))}
	var takenWeight, totalWeight float64
	for i, count := range slices.Backward(l.Buckets) {
		moved, bound := min(count, n), callstats.Bounds[min(i, len(callstats.Bounds)-1)]
		taken.Buckets[i], l.Buckets[i], n = moved, count-moved, n-moved
		takenWeight += float64(moved) * bound
		totalWeight += float64(count) * bound
	}
	if totalWeight > 0 {
		taken.Seconds = l.Seconds * (takenWeight / totalWeight)
		l.Seconds -= taken.Seconds
	}
	return taken
}

// lastCallsTime is how long after a sidecar's last flush its remaining access log entries may arrive.
const lastCallsTime = 2 * time.Second

// countHeldOfEnded calls countHeld for disconnected sidecars, which will send no further flush. It reports whether some
// disconnected too recently to be counted.
func (s *state) countHeldOfEnded(now time.Time) (tooEarly bool) {
	for _, list := range s.sidecars {
		for _, sc := range list {
			switch {
			case sc.stream != nil:
			case now.Sub(sc.seen) > lastCallsTime:
				s.countHeld(sc, now)
			default:
				tooEarly = true
			}
		}
	}
	return tooEarly
}

// lateCalls counts the calls that exceeded their deadline, by path hash.
type lateCalls map[uint64]uint64

// with returns l, which may be nil, with n more calls to a path. Callers can invent paths, so their number is limited.
func (l lateCalls) with(path, n uint64) lateCalls {
	const maxPaths = 1 << 10
	if l == nil {
		l = lateCalls{}
	}
	if len(l) < maxPaths {
		l[path] += n
	}
	return l
}

// earlyCalls are the late calls of a pod whose sidecar has not sent its first flush to this agent.
type earlyCalls struct {
	late lateCalls
	last time.Time
}

// noteDeadline records that a pod's call exceeded its deadline although the pod's counters show another status.
func (s *state) noteDeadline(pod, path string, now time.Time) {
	noted := false
	for _, sc := range s.sidecars[pod] {
		if sc.stream != nil || now.Sub(sc.seen) <= lastCallsTime {
			sc.late, noted = sc.late.with(hash(path), 1), true
		}
	}
	if !noted {
		s.early[pod] = earlyCalls{s.early[pod].late.with(hash(path), 1), now}
	}
}

// startInterval counts a sidecar's held calls when its next flush arrives, and keeps the late calls that remain for that
// flush.
func (s *state) startInterval(sc *sidecar, now time.Time) {
	for path, n := range s.early[sc.pod].late {
		sc.late = sc.late.with(path, n)
	}
	delete(s.early, sc.pod)
	s.countHeld(sc, now)
	sc.late, sc.lateBefore = nil, sc.late
}
