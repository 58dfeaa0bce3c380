package ledger

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// The join of counters and access logs. Counters decide how many calls there were, but misrepresent three kinds of calls:
//
//   - A call that exceeds its deadline is ended by its caller or its server, so it is counted as canceled or reset.
//     Its counter does not show either whether it was a stream that had delivered messages.
//   - The counter of a canceled call does not show whether its caller gave up waiting, or ended a working stream.
//   - A call that a route fails has no cluster, so its counter does not name the destination.
//
// The access log entry of such a call becomes a [Note]. Counters and entries travel on separate streams, and either can
// overtake the other, so each waits for the other. Both waits are measured on [sidecar.clock].
//
//	counter increase ──▶ held for holdTime ──▶ counted, and reclassified if a note matches
//	note ──────────────▶ pending for noteTime or longer ──▶ consumed by one call, or dropped

const (
	// holdTime is how long a counter's new calls wait for their access log entries.
	holdTime = 2 * time.Second
	// maxHeld limits the batches that a counter holds.
	maxHeld = 4
)

// heldCalls are calls that wait for their access log entries.
type heldCalls struct {
	totals.Batch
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
		n += c.held[i].N
	}
	return n
}

// earlyNotes are the notes of a pod whose sidecar has not sent its first flush to this agent.
type earlyNotes struct {
	notes noteCounts
	last  time.Time
}

// AddNote records what the access log shows about a pod's call, but the pod's counters do not.
func (l *Ledger) AddNote(pod string, key Note, now time.Time) {
	noted := false
	for _, sc := range l.sidecars[pod] {
		if sc.stream != nil || now.Sub(sc.seen) <= holdTime {
			sc.notes.add(key, 1)
			noted = true
		}
	}
	if !noted {
		l.early[pod] = earlyNotes{l.early[pod].notes.with(key, 1), now}
	}
}

// advanceClock ends the waits that have expired when a sidecar's next flush arrives.
func (l *Ledger) advanceClock(sc *sidecar, now time.Time) {
	for key, n := range l.early[sc.pod].notes {
		sc.notes.add(key, n)
	}
	delete(l.early, sc.pod)
	sc.clock += min(max(now.Sub(sc.seen), 0), callstats.FlushInterval)
	l.countHeldUpTo(sc, sc.clock-holdTime, now)
	sc.notes.expire(sc.clock)
}

// countHeld counts all of a sidecar's held calls.
func (l *Ledger) countHeld(sc *sidecar, now time.Time) { l.countHeldUpTo(sc, sc.clock, now) }

// countHeldUpTo counts the calls that a sidecar has held since the cutoff or longer.
func (l *Ledger) countHeldUpTo(sc *sidecar, cutoff time.Duration, now time.Time) {
	var withoutOwner []*counter // last, because they match the late calls of any owner
	for _, c := range sc.counters {
		if len(c.held) > 0 && c.note.owner == 0 {
			withoutOwner = append(withoutOwner, c)
		} else {
			l.countHeldOf(sc, c, cutoff, now)
		}
	}
	for _, c := range withoutOwner {
		l.countHeldOf(sc, c, cutoff, now)
	}
}

func (l *Ledger) countHeldOf(sc *sidecar, c *counter, cutoff time.Duration, now time.Time) {
	for len(c.held) > 0 && c.held[0].since <= cutoff {
		h := &c.held[0]
		l.countNoted(sc, c, h, now)
		l.renewSeries(c, now)
		if h.N > 0 {
			c.series.Count(h.Batch, now)
		}
		c.series.CountLatency(h.latency, c.isStream, now)
		c.held = slices.Delete(c.held, 0, 1)
		l.changes++
	}
}

// countHeldOfEnded calls countHeld for disconnected sidecars, which will send no further flush. It reports whether some
// disconnected too recently to be counted.
func (l *Ledger) countHeldOfEnded(now time.Time) (tooEarly bool) {
	for _, list := range l.sidecars {
		for _, sc := range list {
			switch {
			case sc.stream != nil:
			case now.Sub(sc.seen) > holdTime:
				l.countHeld(sc, now)
			default:
				tooEarly = true
			}
		}
	}
	return tooEarly
}

// countNoted counts those of a counter's held calls that have a note, and removes them from h.
func (l *Ledger) countNoted(sc *sidecar, c *counter, h *heldCalls, now time.Time) {
	countAs := func(a *totals.Attribution, n uint64) {
		to, _ := l.Totals.SeriesFor(a)
		to.Count(h.Take(n), now)
		to.CountLatency(takeSlowest(&h.latency, n), c.isStream, now)
	}
	if c.isUnrouted {
		for target, n := range sc.notes.takeTargets(c.note, h.N) {
			countAs(target.seriesOf(c.series), n)
		}
		return
	}
	// Only its entry can show that a stream which may have reached its deadline has failed. These streams take no notes,
	// because they would take those of later streams, which would then count as failed.
	mayLackEntries := h.since < sc.logResumes
	if mayLackEntries && h.N > 0 && c.isStream && callstats.IsFailure(c.series.Status) {
		countAs(&totals.Attribution{Row: c.series.Key(), Outcome: decode.StreamDeadline}, h.N)
		return
	}
	for _, outcome := range notedOutcomes {
		if n := sc.notes.takeTimeouts(c.note.with(outcome), h.N); n > 0 {
			countAs(&totals.Attribution{Row: c.series.Key(), Outcome: outcome}, n)
		}
	}
	if n := sc.notes.takeTimeouts(c.note, h.N); n > 0 {
		late := decode.Outcome{Status: callstats.StatusDeadlineExceeded, Flags: c.series.Flags}
		countAs(&totals.Attribution{Row: c.series.Key(), Outcome: late}, n)
	}
}

// seriesOf returns the series for the calls of an unattributed outcome that dialed the target.
func (t RouteTarget) seriesOf(o *totals.Series) *totals.Attribution {
	a := &totals.Attribution{Row: o.Key(), Outcome: o.Outcome}
	a.Row.Service, a.Row.Method = t.Service, cmp.Or(t.Method, a.Row.Method)
	if t.Workload != "" {
		namespace, _, _ := strings.Cut(t.Service, "/")
		a.Row.Callee = callstats.Party{Namespace: namespace, Workload: t.Workload}
	}
	// A direct response has no flag, and would look like the workload's own response to a plaintext call.
	a.Outcome.Flags = cmp.Or(a.Outcome.Flags, "NC")
	return a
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
