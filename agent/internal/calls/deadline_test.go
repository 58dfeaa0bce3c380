package calls

import (
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestLatencyOfLateCallsIsReclassifiedWithThem(t *testing.T) {
	now := time.Unix(1e9, 0)
	s := newState(DefaultSeries, now)
	late := lateKeyOf("/a.B/C", "", callstats.StatusCancelled, "shop/b")
	s.noteLate("shop/a", late, now) // before the first flush
	sc := s.addSidecar("shop/a", now.Unix())
	sc.stream = &stream{}
	r := reported{tags: tags{path: "/a.B/C", flags: "DR", owner: "shop/b"}, total: 3}
	r.id = r.tags.id()
	fast, slow := slices.Index(callstats.Bounds, 0.01), slices.Index(callstats.Bounds, 1)
	l := callstats.Latency{Buckets: make([]uint64, len(callstats.Bounds)+1), Seconds: 2.01}
	l.Buckets[fast], l.Buckets[slow] = 1, 2
	key := rowKey{method: "a.B/C"}
	f := &flush{started: now.Unix(), uptime: 3, counters: []reported{r}, latencies: []latency{{r.id, l}}}
	s.add(sc, f, map[uint64]*joined{r.id: {row: key, outcome: outcomeOf(&r.tags)}}, nil, now)
	s.noteLate("shop/a", late, now)
	s.countHeld(sc, now)
	durations := s.rows[key].durations
	if got := durations[durationKey{status: callstats.StatusDeadlineExceeded}]; got.Count() != 2 || got.Buckets[slow] != 2 || got.Seconds < 1.99 {
		t.Errorf("DEADLINE_EXCEEDED has the latency %v, want two calls of 1s", got)
	}
	if got := durations[durationKey{status: callstats.StatusCancelled}]; got.Count() != 1 || got.Buckets[fast] != 1 || got.Seconds > 0.02 {
		t.Errorf("CANCELLED has the latency %v, want one call of 10ms", got)
	}
}

// After a stall, the agent reads several flushes at once. Their access log entries arrive before, between or after them.
func TestLateCallsInABacklogAreReclassified(t *testing.T) {
	const backlog = 4
	for logAfter := range backlog + 1 {
		const resumed = backlog * callstats.FlushInterval
		h := newHeldCounter(false)
		for i := range backlog + 1 {
			if i == logAfter {
				for range backlog {
					h.log(resumed)
				}
			}
			sent := time.Duration(i+1) * callstats.FlushInterval
			h.flush(uint64(3*min(i+1, backlog)), sent, max(sent, resumed))
		}
		got := map[string]uint64{}
		for _, o := range h.rows[rowKey{method: "a.B/C"}].outcomes {
			got[o.status] += o.total
		}
		if got[callstats.StatusDeadlineExceeded] != backlog || got[callstats.StatusCancelled] != 2*backlog {
			t.Errorf("log after %d flushes: got %v, want %d late and %d canceled calls", logAfter, got, backlog, 2*backlog)
		}
	}
}
