package totals

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// The callers of a namespace share the limit as if they were alone on the node. If the table is full, the namespace with
// the most series gives way.

// eviction makes room for the series of one flush. The zero value evicts nothing.
type eviction struct {
	isDead func(Subjects) bool // nil once a scan for unused rows would find nothing
	now    time.Time
}

// evictionBatch is the share of the limit that one scan of the table frees.
const evictionBatch = 64

// SetEviction lets new series replace other rows, until it is called with zero values.
func (t *Table) SetEviction(isDead func(Subjects) bool, now time.Time) {
	t.eviction = eviction{isDead, now}
}

// isWithinShare reports whether a caller could add a series if there were no other namespaces.
func (t *Table) isWithinShare(caller callstats.Party) bool {
	return fairshare.MayGrow(t.byCaller[caller], t.byNamespace[caller.Namespace], t.Limit)
}

func (t *Table) hasRoom(caller callstats.Party) bool {
	return t.series < t.Limit && t.isWithinShare(caller)
}

// makeRoom reports whether a caller may add a series, after evicting other rows if necessary.
func (t *Table) makeRoom(caller callstats.Party) bool {
	if t.hasRoom(caller) || t.eviction.now.IsZero() || t.Limit == 0 {
		return t.hasRoom(caller)
	}
	if t.eviction.isDead != nil {
		t.evictUnused(caller)
	}
	if !t.hasRoom(caller) && t.isWithinShare(caller) {
		t.evictFromLargest(caller)
	}
	return t.hasRoom(caller)
}

// evictUnused evicts the dead or idle rows whose removal helps a caller. It spares smaller namespaces, whose final values
// may not have been scraped yet.
func (t *Table) evictUnused(caller callstats.Party) {
	needsOwnRows := !fairshare.MayGrow(t.byCaller[caller], 0, t.Limit)
	needsOwnNamespace := !t.isWithinShare(caller)
	helps := func(other callstats.Party) bool {
		switch {
		case needsOwnRows:
			return other == caller
		case needsOwnNamespace:
			return other.Namespace == caller.Namespace
		}
		return t.byNamespace[other.Namespace] >= t.byNamespace[caller.Namespace]
	}
	evicted := t.evict(caller, func(r anyRow) bool {
		return helps(r.Caller) && (t.eviction.now.Sub(r.counted) > keepIdle || t.eviction.isDead(r.Subjects))
	})
	switch {
	case t.hasRoom(caller):
	case evicted > 0 && needsOwnNamespace:
		t.evictUnused(caller) // a wider limit may apply now
	default:
		t.eviction.isDead = nil
	}
}

// evictFromLargest evicts rows that are in use: from a larger namespace, or else from a much larger caller in the same
// namespace. Either still has more series than the taker afterward, so that it does not take them back.
func (t *Table) evictFromLargest(caller callstats.Party) {
	margin := t.Limit/evictionBatch + 1
	if namespace, n := t.byNamespace.Largest(); n > t.byNamespace[caller.Namespace]+margin {
		t.evict(caller, func(r anyRow) bool { return r.Caller.Namespace == namespace })
		return
	}
	isSmall := fairshare.MayGrow(t.byCaller[caller], t.Limit-1, t.Limit) // it could use the last quarter
	if !isSmall {
		return
	}
	largest := caller
	for other, n := range t.byCaller {
		if other.Namespace == caller.Namespace && n > t.byCaller[largest] {
			largest = other
		}
	}
	if t.byCaller[largest] > t.byCaller[caller]+margin {
		t.evict(caller, func(r anyRow) bool { return r.Caller == largest })
	}
}

// evict removes the selected rows that were called least recently, until a batch of series is free and the caller has
// room. It returns the number of those series.
func (t *Table) evict(caller callstats.Party, selects func(anyRow) bool) (evicted int) {
	var candidates []anyRow
	for r := range t.allRows() {
		isCatchAll := r.calls != nil && r.calls.isBeyond() || r.connections != nil && r.connections.key.Port == 0
		if !isCatchAll && selects(r) {
			candidates = append(candidates, r)
		}
	}
	slices.SortFunc(candidates, func(a, b anyRow) int { return a.counted.Compare(b.counted) })
	before := t.series
	for _, r := range candidates {
		if before-t.series > t.Limit/evictionBatch && t.hasRoom(caller) {
			break
		}
		t.removeAny(r)
	}
	return before - t.series
}
