package ledger

import (
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// addCalls counts the calls of an update.
func (l *Ledger) addCalls(sc *sidecar, u *Update, now time.Time) (result Result) {
	latencies := u.CountTimed()
	result.Untimed = sc.takeUntimed(latencies, now)
	awaitsLatency := l.followsLastFlush(sc, u)
	delete(l.awaited, sc)
	l.advanceClock(sc, now)
	if !awaitsLatency {
		sc.logResumes = sc.clock + 2*callstats.FlushInterval
	}
	added := sc.added(u, l.since)
	// If the calls span more than a minute, only those with a latency sample are known to be recent.
	span, timed := sc.span(u, l.since, now), map[uint64]uint64(nil)
	if span < streamSilence {
		sc.isRegular = true
	}
	if span > time.Minute {
		span, timed = callstats.FlushInterval, latencies
	}
	sc.flushes++
	sc.uptime, sc.sent, sc.seen = u.Uptime, u.Sent, now
	sc.fallbacks.StartedWithoutAgent = u.StartedWithoutAgent
	sc.learnStreams(u)
	if timed == nil {
		result.OpenStreams = sc.openStreams(u, added, span)
	}
	result.Used = map[totals.RowKey]bool{}
	result.Served, result.Called = map[string]bool{}, map[string]string{}
	if len(u.Counters) >= callstats.MaxSeries && u.logged == nil {
		sc.markUndercounted(seriesLimitReason, now)
	}
	for i := range u.Counters {
		r, n := &u.Counters[i], added[i]
		c := l.track(sc, r.ID)
		if c == nil {
			sc.markUndercounted(seriesLimitReason, now)
			continue
		}
		if c.flush == sc.flushes {
			continue // a duplicate in this flush
		}
		if a := u.Found[r.ID]; a != nil {
			var isBeyond bool
			if c.isOpen = r.IsOpen; !c.isOpen {
				if c.series, isBeyond = l.Totals.SeriesFor(a); isBeyond {
					result.Beyond += n
				}
				c.note = noteOf(r.Path, r.Cluster, a.Outcome.Status, r.OwnerName())
				c.isUnrouted = r.Owner == "" && a.Outcome.MayBeRouteFailure(r.Cluster)
			}
			if n > 0 && sc.authenticated && c.markUsed(a, now) {
				result.Used[a.Row] = true
			}
			if n > 0 && a.Row.Method == callstats.MethodHTTP {
				l.addServedHTTP(a.Row.Callee, now)
			}
			if c.attributedAt = (time.Time{}); a.Provisional || isBeyond && l.Totals.Limit > 0 {
				c.attributedAt = now
			}
		}
		c.total, c.flush, c.uptime = r.Total, sc.flushes, u.Uptime
		if r.IsOpen && r.Cluster == "" && n > 0 {
			result.Waiting = append(result.Waiting, r.Path)
		}
		if c.series == nil || n == 0 {
			continue
		}
		if l.renewSeries(c, now) {
			result.Beyond += n
		}
		if awaitsLatency && !r.IsHTTP && latencies[r.ID] == 0 {
			c.untimed = n
		}
		l.changes++
		if r.Original != "" {
			l.countFallbacks(sc, callstats.Fallbacks{Calls: n, Last: now})
		}
		result.Outbound += n
		if r.Owner != "" {
			result.Called[r.Cluster], _, _ = strings.Cut(r.OwnerName(), "/")
		}
		if c.series.Status == callstats.StatusOK && r.Owner != "" {
			result.Served[r.OwnerName()] = true
		}
		if r.Owner == "" && u.Unready[c.series.Key().Service] {
			c.unreadyAt = now
		}
		// A flush can also include calls from before the Service became ready.
		wasUnready := now.Sub(c.unreadyAt) <= 2*callstats.FlushInterval
		made := totals.Batch{N: n, Recent: n, Span: span, NoEndpoint: wasUnready, IsFallback: r.IsFallback()}
		if timed != nil {
			made.Recent = min(n, timed[r.ID])
		}
		if c.isStream = sc.isStream(u, r); c.isHeld() {
			c.hold(sc.clock).Add(made)
		} else {
			c.series.Count(made, now)
		}
	}
	for i := range u.Latencies {
		if c := sc.counters[u.Latencies[i].ID]; c != nil && c.series != nil && u.Latencies[i].Count() > 0 {
			l.renewSeries(c, now)
			if c.isHeld() {
				c.hold(sc.clock).latency.Add(u.Latencies[i].Latency)
			} else {
				c.series.CountLatency(u.Latencies[i].Latency, c.isStream, now)
			}
		}
	}
	return result
}

// renewSeries replaces a counter's series if it was evicted. It reports whether there was no room, in which case the
// counter is attributed again later.
func (l *Ledger) renewSeries(c *counter, now time.Time) (isBeyond bool) {
	c.series, isBeyond = l.Totals.Current(c.series)
	if isBeyond {
		c.attributedAt = now
	}
	return isBeyond
}

// unreached returns the Services for which a flush has new calls that were not sent to a pod's address. It covers only
// counters that are already attributed.
func (l *Ledger) unreached(sc *sidecar, u *Update) map[string]bool {
	services := map[string]bool{}
	for i := range u.Counters {
		r := &u.Counters[i]
		if c := sc.counters[r.ID]; r.Owner == "" && c != nil && c.total != r.Total && c.series != nil && c.series.Key().Service != "" {
			services[c.series.Key().Service] = true
		}
	}
	return services
}

// track returns a sidecar's counter, which it adds if necessary. It returns nil if there is no room.
func (l *Ledger) track(sc *sidecar, id uint64) *counter {
	if sc.counters[id] == nil {
		isWithinShare := fairshare.MayGrow(len(sc.counters), l.byNamespace[sc.namespace()], maxNamespaceCounters)
		if !isWithinShare || l.counters >= maxCounters {
			l.Dropped++ // its total is counted once there is room
			return nil
		}
		sc.counters[id] = &counter{}
		l.chargeCounters(sc, 1)
	}
	return sc.counters[id]
}

// markUsed reports whether a counter's new calls are its first of the day to a known method of a workload. That does
// not depend on the series limit, which would make methods look unused.
func (c *counter) markUsed(a *totals.Attribution, now time.Time) bool {
	isKnown := isKnownMethod(a.Row.Method) && a.Row.Callee.Workload != ""
	if c.usedOn == dayOf(now) || !isKnown && a.Provisional {
		return false
	}
	c.usedOn = dayOf(now)
	return isKnown
}

func isKnownMethod(method string) bool {
	return method != callstats.MethodHTTP && method != callstats.MethodOther && !strings.HasSuffix(method, "/"+callstats.MethodOther)
}

func (l *Ledger) countFallbacks(sc *sidecar, n callstats.Fallbacks) {
	sc.fallbacks.Add(n)
	l.Fallbacks.Add(n)
}
