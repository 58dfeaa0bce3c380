package totals

import (
	"iter"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/quota"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// A row is dead once its caller has left the node, or its revision, workload or Service is gone.
const (
	// keepDead is how long a dead row outlives its last call, so that Prometheus can scrape its final values.
	keepDead = 5 * time.Minute
	// keepIdle is how long another row is kept without calls, if the table is more than half full or has no room.
	keepIdle = time.Hour
)

// Subjects are the objects that a row describes.
type Subjects struct {
	Caller, Callee callstats.Party
	Service        string
}

// anyRow is a row of calls or of connections.
type anyRow struct {
	Subjects
	counted     time.Time
	calls       *row
	connections *connectionRow
}

// isStandIn reports whether a row has only successful calls to a workload's unknown revision, as when a new pod is called
// before the agent has seen it. Later calls are counted by revision.
func (r anyRow) isStandIn() bool {
	if r.calls == nil || r.Callee.Workload == "" || r.Callee.Revision != "" {
		return false
	}
	return len(r.calls.outcomes) == 1 && r.calls.outcomes[decode.Outcome{Status: callstats.StatusOK}] != nil
}

func (t *Table) allRows() iter.Seq[anyRow] {
	return func(yield func(anyRow) bool) {
		for _, r := range t.rows {
			if !yield(anyRow{Subjects{r.Caller, r.Callee, r.Service}, r.counted, r, nil}) {
				return
			}
		}
		for k, r := range t.connections {
			if !yield(anyRow{Subjects{k.Caller, k.Callee, k.Service}, r.counted, nil, r}) {
				return
			}
		}
	}
}

func (t *Table) removeAny(r anyRow) {
	if r.calls != nil {
		t.remove(r.calls)
	} else {
		t.removeConnectionRow(r.connections)
	}
}

// Expire removes the rows that have been idle for long enough, and reports whether there were any.
func (t *Table) Expire(now time.Time, isDead func(Subjects) bool) (changed bool) {
	isCrowded := t.series > t.Limit/2
	for r := range t.allRows() {
		idle := now.Sub(r.counted)
		isVague := r.Callee.Workload == "" && r.Service == "" // nothing shows when its destination is gone
		if idle > keepIdle && (isCrowded || isVague) || idle > keepDead && (r.isStandIn() || isDead(r.Subjects)) {
			t.removeAny(r)
			changed = true
		}
	}
	t.past.expire(now)
	return changed
}

// eviction makes room for the series of one flush. The zero value evicts nothing.
type eviction struct {
	isDead func(Subjects) bool
	now    time.Time
}

// evictionBatch is the share of the limit that one scan of the table frees.
const evictionBatch = 64

// makeRoom reports whether a caller may add a series. If necessary, it evicts the dead or idle rows that were called least
// recently.
func (t *Table) makeRoom(caller callstats.Party) bool {
	hasRoom := func() bool { return quota.MayGrow(t.byCaller[caller], t.series, t.Limit) }
	if hasRoom() || t.eviction.isDead == nil || t.Limit == 0 {
		return hasRoom()
	}
	needsOwn := !quota.MayGrow(t.byCaller[caller], 0, t.Limit)
	var candidates []anyRow
	for r := range t.allRows() {
		isIdle := t.eviction.now.Sub(r.counted) > keepIdle
		if (!needsOwn || r.Caller == caller) && (isIdle || t.eviction.isDead(r.Subjects)) {
			candidates = append(candidates, r)
		}
	}
	slices.SortFunc(candidates, func(a, b anyRow) int { return a.counted.Compare(b.counted) })
	for i, r := range candidates {
		if i > t.Limit/evictionBatch && hasRoom() {
			break
		}
		t.removeAny(r)
	}
	if !hasRoom() && (!needsOwn || len(candidates) == 0) {
		t.eviction.isDead = nil // another scan would find nothing
	}
	return t.makeRoom(caller)
}

// SetEviction lets new series replace dead or idle rows, until it is called with a nil function.
func (t *Table) SetEviction(isDead func(Subjects) bool, now time.Time) {
	t.eviction = eviction{isDead, now}
}
