package ledger

import (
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
func (l *Ledger) missedEntries(sc *sidecar, st *Stream, u *Update) bool {
	if st.LastFlush != nil {
		return u.DroppedLogs > st.LastFlush.DroppedLogs
	}
	hasReconnected := sc.flushes > 0 || sc.started < l.counts.Unix()
	return hasReconnected || u.DroppedLogs > 0
}

// Undercounted returns the pods whose sidecars may have had calls after the given time that were not counted, sorted.
func (l *Ledger) Undercounted(since time.Time) (pods []callstats.Silent) {
	isUndercounted := func(sc *sidecar) bool { return sc.undercounted.After(since) }
	for _, pod := range slices.Sorted(maps.Keys(l.sidecars)) {
		list := l.sidecars[pod]
		if i := slices.IndexFunc(list, isUndercounted); pod != "" && i >= 0 {
			pods = append(pods, callstats.Silent{Client: pod, Reason: list[i].undercountReason})
		}
	}
	return pods
}

// MarkLogLoss records that logged counters of a pod were dropped.
func (l *Ledger) MarkLogLoss(pod string, now time.Time) {
	for _, sc := range l.sidecars[pod] {
		if sc.stream != nil && sc.stream.LastFlush != nil {
			sc.markUndercounted(logLossReason, now)
		}
	}
}
