package ledger

import (
	"slices"

	dto "github.com/prometheus/client_model/go"

	"github.com/fingerpost/fingerpost/agent/internal/calls/inbound"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/counterlog"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// mergeLogged replaces the counters of an update with those that the sidecar has logged since its previous flush.
func (l *Ledger) mergeLogged(u *Update, st *Stream, tables []*counterlog.Table) {
	sc := u.sender
	u.Counters, u.Latencies, u.Connections = nil, nil, slices.Clone(u.Connections)
	u.logged, u.undercounts = map[uint64]uint64{}, l.missedEntries(sc, st, u)
	l.forgetIdleCounters(sc)
	for _, t := range tables {
		u.undercounts = u.undercounts || t.Lost
		for name, series := range t.Series {
			for tag, sum := range series {
				u.addLogged(sc, name, tag, sum)
			}
		}
	}
	if u.undercounts || len(u.LoggedInbound) > 0 && !st.Authenticated {
		sc.markUndercounted(logLossReason, u.At)
		u.IsIncomplete = true
	}
}

// addLogged adds a logged series as if the stats logger had reported it. Its total only signals a change, because
// u.logged has the increase.
func (u *Update) addLogged(sc *sidecar, name, tag string, sum *callstats.Latency) {
	n := sum.Count()
	increase := func(id uint64) (total uint64) {
		u.logged[id] += n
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
		t := decode.ParseTags(metric.GetLabel(), name)
		id := t.CounterID()
		u.Counters = append(u.Counters, decode.Counter{Tags: t, ID: id, Total: increase(id)})
		if name == callstats.StatTotal {
			u.Latencies = append(u.Latencies, decode.Histogram{ID: id, Latency: *sum})
		}
	} else if c, ok := inbound.ParseCounter(name, metric); ok {
		c.Added = n
		u.LoggedInbound = append(u.LoggedInbound, c)
	} else if s, ok := decode.ParseConnectionStat(name, metric); ok {
		s.Total = increase(s.ID)
		u.Connections = append(u.Connections, s)
	}
}

// forgetIdleCounters replaces Envoy's series limit for a sidecar that logs its counters. A call counter that is not in
// the last flush and holds no calls only caches its series.
func (l *Ledger) forgetIdleCounters(sc *sidecar) {
	if len(sc.counters) < callstats.MaxSeries {
		return
	}
	for id, c := range sc.counters {
		if (c.series != nil || c.isOpen) && c.flush != sc.flushes && len(c.held) == 0 {
			delete(sc.counters, id)
			l.chargeCounters(sc, -1)
		}
	}
}
