package calls

import (
	"slices"

	dto "github.com/prometheus/client_model/go"

	"github.com/fingerpost/fingerpost/agent/internal/inbound"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// withLoggedLocked returns a copy of a flush with the counters that the sidecar has logged since its previous flush.
func (r *Receiver) withLoggedLocked(sc *sidecar, st *stream, sources []logSource, received *flush) *flush {
	f := *received
	f.counters, f.latencies, f.connections = nil, nil, slices.Clone(f.connections)
	f.logged, f.undercounts = map[uint64]uint64{}, r.state.missedEntries(sc, st, received)
	st.lastFlush = received
	r.state.forgetIdleCounters(sc)
	for _, t := range r.logged.take(sources...) {
		f.undercounts = f.undercounts || t.lost
		for name, series := range t.series {
			for tag, sum := range series {
				f.addLogged(sc, name, tag, sum)
			}
		}
	}
	if f.undercounts || len(f.loggedInbound) > 0 && !st.caller.authenticated {
		sc.markUndercounted(logLossReason, f.at)
		r.metrics.logLosses.Inc()
	}
	return &f
}

// addLogged adds a logged series as if the stats logger had reported it. Its total only signals a change, because
// f.logged has the increase.
func (f *flush) addLogged(sc *sidecar, name, tag string, sum *callstats.Latency) {
	n := sum.Count()
	increase := func(id uint64) (total uint64) {
		f.logged[id] += n
		if c := sc.counters[id]; c != nil {
			total = c.total
		}
		return total + n
	}
	metric := &dto.Metric{
		Label:   []*dto.LabelPair{{Name: new(callstats.TagCall), Value: &tag}},
		Counter: &dto.Counter{Value: new(float64(n))},
	}
	if name == callstats.StatTotal || name == callstats.StatHTTP || name == callstats.StatOpenCalls {
		t := parseTags(metric.GetLabel(), name)
		id := t.id()
		f.counters = append(f.counters, reported{t, id, increase(id)})
		if name == callstats.StatTotal {
			f.latencies = append(f.latencies, latency{id, *sum})
		}
	} else if c, ok := inbound.ParseCounter(name, metric); ok {
		c.Added = n
		f.loggedInbound = append(f.loggedInbound, c)
	} else if s, ok := parseConnectionStat(name, metric); ok {
		s.total = increase(s.id)
		f.connections = append(f.connections, s)
	}
}

// forgetIdleCounters replaces Envoy's series limit for a sidecar that logs its counters. A call counter that is not in
// the last flush and holds no calls only caches its series.
func (s *state) forgetIdleCounters(sc *sidecar) {
	if len(sc.counters) < callstats.MaxSeries {
		return
	}
	for id, c := range sc.counters {
		if (c.outcome != nil || c.isOpen) && c.flush != sc.flushes && len(c.held) == 0 {
			delete(sc.counters, id)
			s.counters--
		}
	}
}
