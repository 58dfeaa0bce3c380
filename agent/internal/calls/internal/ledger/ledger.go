// Package ledger turns the cumulative counters of sidecars and the notes from their access logs into a node's totals.
//
// A [Ledger] is a state machine without a clock, locks, lookups or I/O. Its inputs are flushes ([Ledger.Begin] and
// [Ledger.Commit]), notes ([Ledger.AddNote]) and closed streams ([Ledger.Detach]), each with the time where it matters.
//
// It counts each call exactly once, even if flushes are repeated, skipped, or reordered across streams. A note can only
// reclassify a counted call, so a lost, late or repeated note never changes the number of calls.
package ledger

import (
	"maps"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/inbound"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Ledger is the data that the counting agent maintains and saves. It is not safe for concurrent use.
type Ledger struct {
	Totals       totals.Table
	since        time.Time         // when the totals started
	counts       time.Time         // when this agent started counting
	awaited      map[*sidecar]bool // sidecars known to the previous agent that have not reported to this one yet
	gaps         []callstats.Gap
	sidecars     map[string][]*sidecar // by pod ("namespace/name"); "" for sidecars that belong to no pod on this node
	early        map[string]earlyNotes // by pod
	counters     int                   // total over all sidecars
	byNamespace  fairshare.Usage       // the same, by the namespace of the sidecar
	Dropped      uint64                // counters dropped because of a limit, summed over flushes
	changes      uint64                // incremented by each change that must be saved
	savedChanges uint64                // value of changes at the last save
	SidecarEnded bool                  // since the last save
	Fallbacks    callstats.Fallbacks   // since this agent started counting
	Inbound      *inbound.Log
	unrecorded   map[callstats.Party]UnrecordedClient // by workload
	servedHTTP   map[callstats.Party]time.Time        // the last plain HTTP request to each workload, to the day
}

// New returns an empty ledger with a maximum number of series.
func New(limit int, now time.Time) *Ledger {
	return &Ledger{
		Totals:      totals.New(limit),
		since:       now,
		counts:      now,
		awaited:     map[*sidecar]bool{},
		sidecars:    map[string][]*sidecar{},
		Inbound:     inbound.NewLog(inbound.Saved{}),
		byNamespace: fairshare.Usage{},
		early:       map[string]earlyNotes{},
		unrecorded:  map[callstats.Party]UnrecordedClient{},
		servedHTTP:  map[callstats.Party]time.Time{},
	}
}

// addSidecar adds a sidecar. At the limit it evicts the least recently seen one, preferring those without a stream.
func (l *Ledger) addSidecar(pod string, started int64, now time.Time) *sidecar {
	list, limit := l.sidecars[pod], maxSidecars
	if pod == "" {
		limit = maxUnknown
	}
	if len(list) >= limit {
		oldest := slices.MinFunc(list, func(a, b *sidecar) int {
			if (a.stream == nil) != (b.stream == nil) {
				if a.stream == nil {
					return -1
				}
				return 1
			}
			return a.seen.Compare(b.seen)
		})
		l.removeSidecar(oldest, now)
	}
	sc := &sidecar{pod: pod, started: started, counters: map[uint64]*counter{}, streams: map[uint64]bool{}}
	l.sidecars[pod] = append(l.sidecars[pod], sc)
	return sc
}

func (l *Ledger) removeSidecar(sc *sidecar, now time.Time) {
	l.countHeld(sc, now)
	delete(l.awaited, sc)
	l.chargeCounters(sc, -len(sc.counters))
	list := slices.DeleteFunc(l.sidecars[sc.pod], func(other *sidecar) bool { return other == sc })
	if len(list) == 0 {
		delete(l.sidecars, sc.pod)
	} else {
		l.sidecars[sc.pod] = list
	}
	l.changes++
}

// chargeCounters changes the number of a sidecar's tracked counters by n, which may be negative.
func (l *Ledger) chargeCounters(sc *sidecar, n int) {
	l.counters += n
	l.byNamespace.Add(sc.namespace(), n)
}

// Detach records that a stream has closed. The sidecar may have exited and can no longer resend its totals, so they are
// saved soon.
func (l *Ledger) Detach(st *Stream) {
	for _, sc := range l.sidecars[st.Pod] {
		if sc.stream == st {
			sc.stream, l.SidecarEnded = nil, true
		}
	}
}

// GoneAfter is how long a sidecar is tracked after its pod is deleted.
const GoneAfter = time.Minute

// Sweep removes expired state. exists reports whether a pod may still exist.
func (l *Ledger) Sweep(now time.Time, exists func(pod string) bool, isDead func(totals.Subjects) bool) {
	if l.Totals.Expire(now, isDead) {
		l.changes++
	}
	l.Inbound.Expire(now)
	l.gaps = slices.DeleteFunc(l.gaps, func(g callstats.Gap) bool { return now.Sub(g.To) > time.Hour })
	maps.DeleteFunc(l.early, func(_ string, e earlyNotes) bool { return now.Sub(e.last) > GoneAfter })
	var gone []*sidecar
	for pod, list := range l.sidecars {
		for _, sc := range list {
			if sc.stream == nil && now.Sub(sc.seen) > GoneAfter && !exists(pod) {
				gone = append(gone, sc)
				continue
			}
			for id, c := range sc.counters {
				if sc.uptime-c.uptime > int64(forgetAfter/time.Second) && len(c.held) == 0 {
					delete(sc.counters, id)
					l.chargeCounters(sc, -1)
				}
			}
		}
	}
	for _, sc := range gone {
		l.removeSidecar(sc, now)
	}
}
