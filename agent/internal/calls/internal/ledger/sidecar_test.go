package ledger

import (
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestCallsBetweenTwoFlushes(t *testing.T) {
	began := time.Unix(1e9, 0)
	one := func(total, timed uint64) *decode.Flush {
		f := &decode.Flush{Started: 2e9}
		if total > 0 {
			c := decode.Counter{Tags: decode.Tags{Path: "/a.B/C", Code: "0"}, Total: total}
			c.ID = c.CounterID()
			f.Counters = append(f.Counters, c)
			f.Latencies = append(f.Latencies, decode.Histogram{ID: c.ID, Latency: callstats.Latency{Buckets: []uint64{timed}}})
		}
		return f
	}
	later := func(uptime int64, f *decode.Flush) *decode.Flush { f.Uptime = uptime; return f }
	eviction := int64(callstats.EvictionInterval / time.Second)
	older := func(f *decode.Flush) *decode.Flush { f.Started = 5e8; return f }
	for name, row := range map[string]struct {
		flushes []*decode.Flush
		want    []uint64
	}{
		"totals grow":                             {[]*decode.Flush{one(3, 3), one(3, 0), one(10, 7)}, []uint64{3, 0, 7}},
		"one call was timed before it counted":    {[]*decode.Flush{one(1, 0), one(3, 3)}, []uint64{1, 2}},
		"unused, not forgotten":                   {[]*decode.Flush{one(100, 100), one(0, 0), one(140, 40)}, []uint64{100, 40}},
		"forgotten, fewer calls than before":      {[]*decode.Flush{one(100, 100), one(0, 0), one(40, 40)}, []uint64{100, 40}},
		"forgotten, as many calls as before":      {[]*decode.Flush{one(100, 100), one(0, 0), one(100, 100)}, []uint64{100, 100}},
		"forgotten, more calls than before":       {[]*decode.Flush{one(100, 100), one(0, 0), one(150, 150)}, []uint64{100, 150}},
		"forgotten, without latencies":            {[]*decode.Flush{one(100, 100), later(5, one(0, 0)), later(eviction+3, one(0, 0)), later(eviction+8, one(150, 0))}, []uint64{100, 150}},
		"forgotten while the agent was away":      {[]*decode.Flush{one(100, 100), later(9000, one(150, 150))}, []uint64{100, 150}},
		"not forgotten while the agent was away":  {[]*decode.Flush{one(100, 100), later(9000, one(150, 7))}, []uint64{100, 50}},
		"a sidecar that is older than the totals": {[]*decode.Flush{older(one(1000, 4)), older(one(1003, 3))}, []uint64{4, 3}},
	} {
		sc := &sidecar{counters: map[uint64]*counter{}, started: row.flushes[0].Started}
		var got []uint64
		for _, f := range row.flushes {
			added := sc.added(&Update{Flush: *f}, began)
			got = append(got, added...)
			sc.flushes++
			sc.uptime = f.Uptime
			for _, c := range f.Counters {
				sc.counters[c.ID] = &counter{total: c.Total, flush: sc.flushes, uptime: f.Uptime}
			}
		}
		if !slices.Equal(got, row.want) {
			t.Errorf("%s: %v, want %v", name, got, row.want)
		}
	}
}

func TestOnlyAConnectedSidecarThatStopsFlushingIsStalled(t *testing.T) {
	for name, test := range map[string]struct {
		interval, silence  time.Duration
		hasExited, stalled bool
	}{
		"frozen":           {interval: 5 * time.Second, silence: 21 * time.Second, stalled: true},
		"late":             {interval: 5 * time.Second, silence: 15 * time.Second},
		"exited":           {interval: 5 * time.Second, silence: time.Minute, hasExited: true},
		"another interval": {interval: time.Minute, silence: 50 * time.Second},
	} {
		n, q := newTestNode(), &queue{}
		for i := range 3 {
			at := time.Duration(i+1) * test.interval
			n.at(at).receive(q, newFlush(at, nil))
		}
		if test.hasExited {
			n.disconnect(q)
		}
		if got := n.IsStalled("", n.now.Add(test.silence)); got != test.stalled {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
