package ledger

import (
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestStreamsWithoutDescriptorsAreRecognizedFromOpenCalls(t *testing.T) {
	for name, c := range map[string]struct {
		responding, waiting, others uint64
		isDescribed, want           bool
	}{
		"never open":             {},
		"stream":                 {responding: 3, want: true},
		"one slow reader":        {responding: 3, others: 99},
		"slow unary call":        {responding: 1, waiting: 9},
		"described unary method": {responding: 3, isDescribed: true},
	} {
		now := time.Unix(1e9, 0)
		s, key := New(testSeries, now), totals.RowKey{Method: "a.B/C"}
		f, found := &Update{Flush: decode.Flush{Started: now.Unix(), Uptime: 5}, Described: map[uint64]bool{}}, map[uint64]*totals.Attribution{}
		for _, r := range []decode.Counter{
			{Tags: decode.Tags{Code: "0"}, Total: 1 + c.others},
			{Tags: decode.Tags{Code: "200", IsOpen: true}, Total: c.responding},
			{Tags: decode.Tags{Code: "0", IsOpen: true}, Total: c.waiting},
		} {
			r.Path, r.Owner = "/a.B/C", "shop/b"
			r.ID = r.CounterID()
			f.Counters, found[r.ID] = append(f.Counters, r), &totals.Attribution{Row: key, Outcome: r.Outcome()}
		}
		ended := f.Counters[0].ID
		f.Latencies = []decode.Histogram{{ID: ended, Latency: callstats.Latency{Buckets: []uint64{1}}}}
		if c.isDescribed {
			f.Described[ended] = false
		}
		f.Found = found
		s.addCalls(s.addSidecar("shop/a", f.Started, now), f, now)
		row := s.Totals.DescribeRows(now, nil)[0]
		if isStream := row.Latency.Count() == 0; isStream != c.want || len(row.Outcomes) != 1 || row.Outcomes[0].Total != 1+c.others {
			t.Errorf("%s: %+v, want every call, with stream=%t", name, row, c.want)
		}
	}
}

func TestServersOfPlainHTTPOutlastTheirSeriesAndARestart(t *testing.T) {
	now, server := time.Now(), callstats.Party{Namespace: "shop", Workload: "Deployment/gateway"}
	then, s := now.AddDate(0, 0, -3), New(testSeries, now.AddDate(0, 0, -4))
	r := decode.Counter{Tags: decode.Tags{Code: "200"}, Total: 1}
	r.ID = r.CounterID()
	f := &decode.Flush{Started: then.Unix(), Uptime: 5, Counters: []decode.Counter{r}}
	a := &totals.Attribution{Row: totals.RowKey{Callee: server, Method: callstats.MethodHTTP}, Outcome: r.Outcome()}
	s.addCalls(s.addSidecar("shop/a", f.Started, then), &Update{Flush: *f, Found: map[uint64]*totals.Attribution{r.ID: a}}, then)
	saved := s.saved(now)
	saved.Rows, saved.Sidecars = nil, nil
	restored := saved.Restore(testSeries, now)
	if got := restored.ServingHTTP("shop", now.AddDate(0, 0, -7)); len(got) != 1 || got[0] != server {
		t.Errorf("within a week: got %v, want %v", got, server)
	}
	if got := restored.ServingHTTP("shop", now.AddDate(0, 0, -1)); len(got) != 0 {
		t.Errorf("within a day: got %v, want none", got)
	}
}

func TestStreamsThatEndedWhileTheAgentWasDownHaveNotFailed(t *testing.T) {
	for name, c := range map[string]struct {
		code, flags string
		uptime      int64 // of the flush with the calls; the one before has 20
		isStream    bool
		agentStops  bool // before the entries can arrive
		wantFailed  uint64
	}{
		"status in trailers":  {code: "4", uptime: 60, isStream: true},
		"reset by the server": {code: "14", flags: "UR", uptime: 60, isStream: true},
		"unary call":          {code: "4", uptime: 60, wantFailed: 5},
		"another status":      {code: "13", uptime: 60, isStream: true, wantFailed: 5},
		"the agent stops":     {code: "4", uptime: 25, isStream: true, agentStops: true},
		"no outage":           {code: "4", uptime: 25, isStream: true, wantFailed: 5},
	} {
		start := time.Unix(1e9, 0)
		l := New(testSeries, start)
		sc := l.addSidecar("shop/a", start.Unix(), start)
		r := decode.Counter{Tags: decode.Tags{Path: "/a.B/Watch", Owner: "shop/b", Code: c.code, Flags: c.flags}}
		r.ID = r.CounterID()
		var now time.Time
		for _, uptime := range []int64{5, 10, 15, 20, c.uptime} {
			now = start.Add(time.Duration(uptime) * time.Second)
			if uptime == c.uptime {
				r.Total = 5
			}
			l.addCalls(sc, &Update{
				Flush:     decode.Flush{Started: start.Unix(), Uptime: uptime, Counters: []decode.Counter{r}},
				Described: map[uint64]bool{r.ID: c.isStream},
				Found:     map[uint64]*totals.Attribution{r.ID: {Row: totals.RowKey{Method: "a.B/Watch"}, Outcome: r.Outcome()}},
			}, now)
		}
		if c.agentStops {
			l.Close(now)
		}
		l.countHeld(sc, now)
		var sum callstats.Sum
		sum.Add(&l.Totals.DescribeRows(now, nil)[0])
		if sum.Total != 5 || sum.TotalFailed != c.wantFailed {
			t.Errorf("%s: got %+v, want %d of 5 calls failed", name, sum.Outcomes, c.wantFailed)
		}
	}
}

func TestStreamsWhoseEntriesWereLostDoNotTakeTheNotesOfLaterStreams(t *testing.T) {
	start := time.Unix(1e9, 0)
	l := New(testSeries, start)
	sc := l.addSidecar("shop/a", start.Unix(), start)
	sc.stream = &Stream{}
	r := decode.Counter{Tags: decode.Tags{Path: "/a.B/Watch", Owner: "shop/b", Code: "4"}}
	r.ID = r.CounterID()
	note := noteOf(r.Path, "", callstats.StatusDeadlineExceeded, r.Owner).with(decode.StreamDeadline)
	const firstUptime, perFlush = 60, 5
	var now time.Time
	for uptime := int64(firstUptime); uptime < 100; uptime += 5 {
		now = start.Add(time.Duration(uptime) * time.Second)
		for range perFlush {
			r.Total++
			if uptime > firstUptime {
				l.AddNote("shop/a", note, now)
			}
		}
		l.addCalls(sc, &Update{
			Flush:     decode.Flush{Started: start.Unix(), Uptime: uptime, Counters: []decode.Counter{r}},
			Described: map[uint64]bool{r.ID: true},
			Found:     map[uint64]*totals.Attribution{r.ID: {Row: totals.RowKey{Method: "a.B/Watch"}, Outcome: r.Outcome()}},
		}, now)
	}
	l.countHeld(sc, now)
	var sum callstats.Sum
	sum.Add(&l.Totals.DescribeRows(now, nil)[0])
	if sum.Total != r.Total || sum.TotalFailed != 0 {
		t.Errorf("got %+v, want %d calls and no failure", sum.Outcomes, r.Total)
	}
}
