package ledger

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// steady is a sidecar that makes 10 calls a second, of which half fail.
type steady struct {
	t       *testing.T
	started time.Time
	last    uint64 // calls of each counter at the last flush
}

// flush reports the sidecar's counters to an agent's state.
func (s *steady) flush(to *Ledger, now time.Time) {
	uptime := int64(now.Sub(s.started) / time.Second)
	f := &decode.Flush{Started: s.started.Unix(), Uptime: uptime, At: now}
	found := map[uint64]*totals.Attribution{}
	for _, code := range []string{"0", "14"} {
		r := decode.Counter{Tags: decode.Tags{Path: "/a.B/C", Code: code, Owner: "shop/b"}, Total: uint64(uptime) * 5}
		r.ID = r.CounterID()
		f.Counters = append(f.Counters, r)
		f.Latencies = append(f.Latencies, decode.Histogram{ID: r.ID, Latency: callstats.Latency{Buckets: []uint64{min(r.Total-s.last, 25)}}})
		found[r.ID] = &totals.Attribution{Row: totals.RowKey{Method: "a.B/C"}, Outcome: r.Outcome()}
	}
	s.last = uint64(uptime) * 5
	var sc *sidecar
	if list := to.sidecars["shop/a"]; len(list) > 0 {
		sc = list[0]
	} else {
		sc = to.addSidecar("shop/a", f.Started, now)
	}
	to.addCalls(sc, &Update{Flush: *f, Found: found}, now)
}

// check checks the call rate and success rate of the last minute.
func (s *steady) check(to *Ledger, now time.Time, when string) {
	s.t.Helper()
	var report callstats.Report
	to.Describe(&report, now)
	sum := callstats.Group([]callstats.Report{report}, func(*callstats.Row) string { return "" })[""]
	if sum == nil || sum.PerSecond < 8 || sum.PerSecond > 12 || sum.Failed*2 != sum.Minute {
		s.t.Errorf("%s: %+v in %d s", when, sum, report.MinuteSeconds)
	}
}

// restart returns the state of the next agent.
func restart(t *testing.T, s *Ledger, saved, now time.Time) *Ledger {
	t.Helper()
	text, err := json.Marshal(s.saved(saved))
	var read Saved
	if err == nil {
		err = json.Unmarshal(text, &read)
	}
	if err != nil {
		t.Fatal(err)
	}
	return read.Restore(testSeries, now)
}

func TestRatesAreRightWhileTheLastMinuteIsKnownInPart(t *testing.T) {
	now := time.Unix(1e9, 0)
	s := &steady{t: t, started: now.Add(-time.Hour)}
	s.last = 5 * 3600
	to := New(testSeries, now)
	run := func(d time.Duration, when string) {
		t.Helper()
		for end := now.Add(d); now.Before(end); {
			now = now.Add(callstats.FlushInterval)
			s.flush(to, now)
			s.check(to, now, when)
		}
	}
	run(2*time.Minute, "the totals have begun")
	if got := to.minuteSeconds(now); got != 60 {
		t.Errorf("%d s are known", got)
	}
	for _, away := range []time.Duration{10 * time.Second, 40 * time.Second} {
		saved := now
		now = now.Add(away)
		to = restart(t, to, saved, now)
		run(2*time.Minute, "an agent was away for "+away.String())
		if got := to.minuteSeconds(now); got != 60 {
			t.Errorf("%d s are known", got)
		}
	}
	saved := now
	now = now.Add(10 * time.Minute)
	to = restart(t, to, saved, now)
	if got := to.minuteSeconds(now.Add(20 * time.Second)); got != 20 {
		t.Errorf("%d s are known", got)
	}
	run(2*time.Minute, "an agent was away for long")
	for _, r := range to.Totals.DescribeRows(now, nil) {
		for _, o := range r.Outcomes {
			if want := s.last - 5*3600; o.Total < want-25 || o.Total > want+25 {
				t.Errorf("%d calls are %s, %d were made", o.Total, o.Status, want)
			}
		}
	}
}
