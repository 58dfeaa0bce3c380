package calls

import (
	"testing"
	"time"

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
		s, key := newState(DefaultSeries, now), rowKey{method: "a.B/C"}
		f, found := &flush{started: now.Unix(), uptime: 5, described: map[uint64]bool{}}, map[uint64]*joined{}
		for _, r := range []reported{
			{tags: tags{code: "0"}, total: 1 + c.others},
			{tags: tags{code: "200", isOpen: true}, total: c.responding},
			{tags: tags{code: "0", isOpen: true}, total: c.waiting},
		} {
			r.path, r.owner = "/a.B/C", "shop/b"
			r.id = r.tags.id()
			f.counters, found[r.id] = append(f.counters, r), &joined{row: key, outcome: outcomeOf(&r.tags)}
		}
		ended := f.counters[0].id
		f.latencies = []latency{{ended, callstats.Latency{Buckets: []uint64{1}}}}
		if c.isDescribed {
			f.described[ended] = false
		}
		s.add(s.addSidecar("shop/a", f.started), f, found, nil, now)
		row := s.rows[key].describe(now)
		if isStream := row.Latency.Count() == 0; isStream != c.want || len(row.Outcomes) != 1 || row.Outcomes[0].Total != 1+c.others {
			t.Errorf("%s: %+v, want every call, with stream=%t", name, row, c.want)
		}
	}
}

func TestServersOfPlainHTTPOutlastTheirSeriesAndARestart(t *testing.T) {
	now, server := time.Now(), callstats.Party{Namespace: "shop", Workload: "Deployment/gateway"}
	then, s := now.AddDate(0, 0, -3), newState(DefaultSeries, now.AddDate(0, 0, -4))
	r := reported{tags: tags{code: "200"}, total: 1}
	r.id = r.tags.id()
	f := &flush{started: then.Unix(), uptime: 5, counters: []reported{r}}
	j := &joined{row: rowKey{callee: server, method: callstats.MethodHTTP}, outcome: outcomeOf(&r.tags)}
	s.add(s.addSidecar("shop/a", f.started), f, map[uint64]*joined{r.id: j}, nil, then)
	saved := s.saved(now)
	saved.Rows, saved.Sidecars = nil, nil
	receiver := &Receiver{state: saved.restore(DefaultSeries, now)}
	if got := receiver.ServingHTTP("shop", 7); len(got) != 1 || got[0] != server {
		t.Errorf("within a week: got %v, want %v", got, server)
	}
	if got := receiver.ServingHTTP("shop", 1); len(got) != 0 {
		t.Errorf("within a day: got %v, want none", got)
	}
}
