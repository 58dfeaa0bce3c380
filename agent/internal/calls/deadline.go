package calls

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// A call that exceeds its deadline is ended by its caller or its server, so the sidecar counts it as canceled or reset.
// Only its access log entry has the deadline. Such calls are therefore held, and then reclassified.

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

// countTimeouts counts those of a counter's held calls that exceeded their deadline according to the access log.
func (s *state) countTimeouts(sc *sidecar, c *counter, h *heldCalls, now time.Time) {
	if late := sc.takeLate(c.late, h.n); late > 0 {
		how := outcomeKey{callstats.StatusDeadlineExceeded, c.outcome.flags}
		to, _ := s.outcomeOf(&joined{row: c.outcome.row.rowKey, outcome: how})
		to.count(h.take(late), now)
		to.countLatency(takeSlowest(&h.latency, late), c.isStream, now)
	}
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
	if _, ok := l[key]; ok || len(l) < maxKeys {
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
		if sc.stream != nil || now.Sub(sc.seen) <= holdTime {
			sc.late, noted = sc.late.with(key, 1), true
		}
	}
	if !noted {
		s.early[pod] = earlyCalls{s.early[pod].late.with(key, 1), now}
	}
}
