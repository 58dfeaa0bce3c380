package calls

import (
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/counterlog"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/xds/ads"
)

func (st *stream) claimedSource() counterlog.Source {
	return counterlog.Source{NodeID: st.nodeID, Network: ads.CallerOf(st.ctx).Network}
}

// addLoggedCounts sums a stream's entries. lost is set if other entries of the stream could not be received.
func (r *Receiver) addLoggedCounts(st *stream, entries []*accesslog.HTTPAccessLogEntry, lost bool) {
	r.updateCaller(st, false)
	source := st.claimedSource()
	if c := st.caller; c != nil && c.Authenticated {
		source = counterlog.Source{Pod: c.Pod}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.logged.AddEntries(source, st.key, entries, lost) {
		r.metrics.logLosses.Inc()
	}
}

// logSources returns the sources whose entries belong to an identified metrics stream. An authenticated pod gets
// unauthenticated entries only from its own network namespace.
func (st *stream) logSources() (sources []counterlog.Source) {
	if st.caller.Authenticated {
		sources = append(sources, counterlog.Source{Pod: st.caller.Pod})
	}
	if claimed := st.claimedSource(); !st.caller.Authenticated || claimed.Network != 0 {
		sources = append(sources, claimed)
	}
	return sources
}

// expireLoggedLocked drops the sums that no flush has collected.
func (r *Receiver) expireLoggedLocked(now time.Time) {
	for _, pod := range r.logged.Expire(now.Add(-ledger.GoneAfter)) {
		if r.ledger != nil {
			r.metrics.logLosses.Inc()
			r.ledger.MarkLogLoss(pod, now)
		}
	}
}
