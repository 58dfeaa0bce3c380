package calls

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Timeouts and route failures are classified by both their counter and their access log entry. These travel on separate
// streams, and either can overtake the other, so each waits for the other. Both waits are measured on [sidecar.clock].

const (
	// holdTime is how long a counter's new calls wait for their access log entries.
	holdTime = 2 * time.Second
	// maxHeld limits the batches that a counter holds.
	maxHeld = 4
	// noteTime is the minimum time that an access log entry waits for its call. It covers the wait for the next flush,
	// a delay of that flush, and holdTime rounded up to another flush.
	noteTime = 3 * callstats.FlushInterval
)

// heldCalls are calls that wait for their access log entries.
type heldCalls struct {
	batch
	latency callstats.Latency
	since   time.Duration
}

// hold returns the batch for a counter's new calls.
func (c *counter) hold(clock time.Duration) *heldCalls {
	if len(c.held) == 0 || clock-c.held[len(c.held)-1].since >= holdTime/maxHeld {
		c.held = append(c.held, heldCalls{since: clock})
	}
	return &c.held[len(c.held)-1]
}

// heldCount returns the number of a counter's held calls.
func (c *counter) heldCount() (n uint64) {
	for i := range c.held {
		n += c.held[i].n
	}
	return n
}

// advanceClock ends the waits that have expired when a sidecar's next flush arrives.
func (s *state) advanceClock(sc *sidecar, now time.Time) {
	for key, n := range s.early[sc.pod].late {
		sc.late = sc.late.with(key, n)
	}
	delete(s.early, sc.pod)
	sc.clock += min(max(now.Sub(sc.seen), 0), callstats.FlushInterval)
	s.countHeldUpTo(sc, sc.clock-holdTime, now)
	if sc.clock-sc.lateSince >= noteTime {
		sc.late, sc.lateBefore, sc.lateSince = nil, sc.late, sc.clock
	}
}

// countHeld counts all of a sidecar's held calls.
func (s *state) countHeld(sc *sidecar, now time.Time) { s.countHeldUpTo(sc, sc.clock, now) }

// countHeldUpTo counts the calls that a sidecar has held since the cutoff or longer.
func (s *state) countHeldUpTo(sc *sidecar, cutoff time.Duration, now time.Time) {
	var withoutOwner []*counter // last, because they match the late calls of any owner
	for _, c := range sc.counters {
		if len(c.held) > 0 && c.late.owner == 0 {
			withoutOwner = append(withoutOwner, c)
		} else {
			s.countHeldOf(sc, c, cutoff, now)
		}
	}
	for _, c := range withoutOwner {
		s.countHeldOf(sc, c, cutoff, now)
	}
}

func (s *state) countHeldOf(sc *sidecar, c *counter, cutoff time.Duration, now time.Time) {
	for len(c.held) > 0 && c.held[0].since <= cutoff {
		h := &c.held[0]
		if c.isUnrouted {
			s.countRouteFailures(sc, c, h, now)
		} else {
			s.countTimeouts(sc, c, h, now)
		}
		c.outcome = s.current(c.outcome)
		if h.n > 0 {
			c.outcome.count(h.batch, now)
		}
		c.outcome.countLatency(h.latency, c.isStream, now)
		c.held = slices.Delete(c.held, 0, 1)
		s.changes++
	}
}

// countHeldOfEnded calls countHeld for disconnected sidecars, which will send no further flush. It reports whether some
// disconnected too recently to be counted.
func (s *state) countHeldOfEnded(now time.Time) (tooEarly bool) {
	for _, list := range s.sidecars {
		for _, sc := range list {
			switch {
			case sc.stream != nil:
			case now.Sub(sc.seen) > holdTime:
				s.countHeld(sc, now)
			default:
				tooEarly = true
			}
		}
	}
	return tooEarly
}
