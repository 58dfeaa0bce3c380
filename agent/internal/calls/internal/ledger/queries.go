package ledger

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Describe sets a report's period, and adds its rows and connections.
func (l *Ledger) Describe(report *callstats.Report, now time.Time) {
	report.Since, report.MinuteSeconds = l.since.UTC(), l.minuteSeconds(now)
	report.Gaps = append(report.Gaps, l.gaps...)
	report.Rows = append(report.Rows, l.Totals.DescribeRows(now, nil)...)
	report.Untimed = l.untimedPods(now.Add(-untimedNoteTime))
	report.Connections = l.DescribeConnections(now)
}

// minuteSeconds returns [callstats.Report.MinuteSeconds].
func (l *Ledger) minuteSeconds(now time.Time) int {
	since := l.since
	for _, g := range l.gaps {
		if g.To.Sub(g.From) > time.Minute && g.To.After(since) {
			since = g.To
		}
	}
	return int(min(max(now.Sub(since), callstats.FlushInterval), time.Minute) / time.Second)
}

// HasCaughtUp reports whether the totals may be exported. Until every sidecar has reported, they may be lower than the
// previous agent's.
func (l *Ledger) HasCaughtUp(now time.Time) bool {
	const maxWait = 3 * callstats.FlushInterval
	return len(l.awaited) == 0 || now.Sub(l.counts) >= maxWait
}

// Pods returns the pods ("namespace/name") whose sidecars are tracked.
func (l *Ledger) Pods() []string { return slices.Collect(maps.Keys(l.sidecars)) }

// Connected returns the number of sidecars with a metrics stream.
func (l *Ledger) Connected() (n int) {
	for _, list := range l.sidecars {
		for _, sc := range list {
			if sc.stream != nil {
				n++
			}
		}
	}
	return n
}

// ReportingPods returns which pods of a namespace have an authenticated metrics stream, by name.
func (l *Ledger) ReportingPods(namespace string) map[string]bool {
	reporting := map[string]bool{}
	for pod, list := range l.sidecars {
		if name, ok := strings.CutPrefix(pod, namespace+"/"); ok {
			reporting[name] = slices.ContainsFunc(list, func(sc *sidecar) bool { return sc.authenticated && sc.stream != nil })
		}
	}
	return reporting
}

// FallbacksOf returns the fallbacks of a pod that no earlier agent has counted.
func (l *Ledger) FallbacksOf(pod string) (sum callstats.Fallbacks) {
	for _, sc := range l.sidecars[pod] {
		sum.Add(sc.fallbacks)
	}
	return sum
}

// minStall is the time without a flush after which a connected sidecar counts as stalled. Envoy flushes also when it is idle.
const minStall = 4 * callstats.FlushInterval

// IsStalled reports whether a pod's sidecar has stopped flushing, although it did so regularly and is still connected.
func (l *Ledger) IsStalled(pod string, now time.Time) (isStalled bool) {
	for _, sc := range l.sidecars[pod] {
		if now.Sub(sc.seen) < minStall {
			return false
		}
		if sc.stream != nil && sc.isRegular {
			isStalled = true
		}
	}
	return isStalled
}
