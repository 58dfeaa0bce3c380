package calls

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Unlike cumulative counters, log entries are sent only once. The agent cannot know how many it has missed, so it
// records when it may have missed some.

// Reasons why a sidecar is undercounted.
const (
	logLossReason     = "access log entries are lost while the agent is down or at a limit; see fingerpost proxies"
	seriesLimitReason = "the sidecar has reached its limit of metric series; check whether the application invents method names"
)

func (sc *sidecar) markUndercounted(reason string, now time.Time) {
	sc.undercounted, sc.undercountReason = now, reason
}

// missedEntries reports whether a sidecar may have dropped log entries before a flush.
func (s *state) missedEntries(sc *sidecar, st *stream, f *flush) bool {
	if st.lastFlush != nil {
		return f.droppedLogs > st.lastFlush.droppedLogs
	}
	hasReconnected := sc.flushes > 0 || sc.started < s.counts.Unix()
	return hasReconnected || f.droppedLogs > 0
}

// expireLoggedLocked drops the sums that no flush has collected.
func (r *Receiver) expireLoggedLocked(now time.Time) {
	for source, t := range r.logged.tables {
		if now.Sub(t.created) <= goneAfter {
			continue
		}
		r.logged.take(source)
		if len(t.series) == 0 || r.state == nil {
			continue
		}
		r.metrics.logLosses.Inc()
		for _, sc := range r.state.sidecars[cmp.Or(source.pod, source.nodeID)] {
			if sc.stream != nil && sc.stream.lastFlush != nil {
				sc.markUndercounted(logLossReason, now)
			}
		}
	}
}

// Undercounted returns the pods whose sidecars may have had calls after the given time that were not counted, sorted.
func (r *Receiver) Undercounted(since time.Time) (pods []callstats.Silent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state == nil {
		return nil
	}
	isUndercounted := func(sc *sidecar) bool { return sc.undercounted.After(since) }
	for _, pod := range slices.Sorted(maps.Keys(r.state.sidecars)) {
		list := r.state.sidecars[pod]
		if i := slices.IndexFunc(list, isUndercounted); pod != "" && i >= 0 {
			pods = append(pods, callstats.Silent{Client: pod, Reason: list[i].undercountReason})
		}
	}
	return pods
}
