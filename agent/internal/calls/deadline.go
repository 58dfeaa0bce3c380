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
	var withoutOwner []*counter // last, because they match the late calls of any owner
	for _, c := range sc.counters {
		switch {
		case c.held.n == 0 && c.heldLatency.Buckets == nil:
		case c.late.owner == 0:
			withoutOwner = append(withoutOwner, c)
		default:
			s.countHeldOf(sc, c, now)
		}
	}
	for _, c := range withoutOwner {
		s.countHeldOf(sc, c, now)
	}
}

func (s *state) countHeldOf(sc *sidecar, c *counter, now time.Time) {
	if c.isUnrouted {
		s.countRouteFailures(sc, c, now)
	} else if late := sc.takeLate(c.late, c.held.n); late > 0 {
		how := outcomeKey{callstats.StatusDeadlineExceeded, c.outcome.flags}
		to, _ := s.outcomeOf(&joined{row: c.outcome.row.rowKey, outcome: how})
		to.count(c.held.take(late), now)
		to.countLatency(takeSlowest(&c.heldLatency, late), c.isStream, now)
	}
	c.outcome = s.current(c.outcome)
	if c.held.n > 0 {
		c.outcome.count(c.held, now)
	}
	c.outcome.countLatency(c.heldLatency, c.isStream, now)
	c.held, c.heldLatency = batch{}, callstats.Latency{}
	s.changes++
}

// takeLate removes up to limit of the noted calls that match a counter's key, oldest first, and returns their number.
func (sc *sidecar) takeLate(key lateKey, limit uint64) (taken uint64) {
	for _, late := range []lateCalls{sc.lateBefore, sc.late} {
		take := func(k lateKey) {
			if n := min(late[k], limit-taken); n > 0 {
				late[k] -= n
				taken += n
			}
		}
		take(key)
		if key.owner != 0 {
			take(lateKey{call: key.call})
			continue
		}
		for k := range late {
			if k.call == key.call && k.target == key.target {
				take(k)
			}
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

// lateKey matches the access log entry of a late call with its counter. Several workloads can serve the same path.
type lateKey struct {
	call  uint64 // hash of the path, the cluster, and the status that the counter shows
	owner uint64 // hash of the owner's NAMESPACE/NAME; 0 if it is unknown, which matches any owner
	// target is set if the call was not late, but a route failed it.
	target routeTarget
}

func lateKeyOf(path, cluster, status, owner string) lateKey {
	key := lateKey{call: hash(withoutQuery(path), cluster, status)}
	if owner != "" {
		key.owner = hash(owner)
	}
	return key
}

// lateCalls counts the calls that exceeded their deadline, or that a route failed.
type lateCalls map[lateKey]uint64

// with returns l, which may be nil, with n more calls. Callers can invent paths, so the number of keys is limited.
func (l lateCalls) with(key lateKey, n uint64) lateCalls {
	const maxKeys = 1 << 10
	if l == nil {
		l = lateCalls{}
	}
	if len(l) < maxKeys {
		l[key] += n
	}
	return l
}

// earlyCalls are the late calls of a pod whose sidecar has not sent its first flush to this agent.
type earlyCalls struct {
	late lateCalls
	last time.Time
}

// noteLate records what the access log shows about a pod's call, but the pod's counters do not.
func (s *state) noteLate(pod string, key lateKey, now time.Time) {
	noted := false
	for _, sc := range s.sidecars[pod] {
		if sc.stream != nil || now.Sub(sc.seen) <= lastCallsTime {
			sc.late, noted = sc.late.with(key, 1), true
		}
	}
	if !noted {
		s.early[pod] = earlyCalls{s.early[pod].late.with(key, 1), now}
	}
}

// isCatchingUp reports whether a flush follows a delayed one too closely for the access log to have been read in between.
func (sc *sidecar) isCatchingUp(f *flush, now time.Time) bool {
	half := min(f.sent-sc.sent, callstats.FlushInterval.Milliseconds()) / 2
	return sc.seen.UnixMilli()-sc.sent > half && now.Sub(sc.seen).Milliseconds() < half
}

// startInterval counts a sidecar's held calls when its next flush arrives, and keeps the late calls that remain for that
// flush.
func (s *state) startInterval(sc *sidecar, now time.Time) {
	for key, n := range s.early[sc.pod].late {
		sc.late = sc.late.with(key, n)
	}
	delete(s.early, sc.pod)
	s.countHeld(sc, now)
	sc.late, sc.lateBefore = nil, sc.late
}
