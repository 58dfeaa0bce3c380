package calls

import (
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/quota"
	"github.com/fingerpost/fingerpost/agent/internal/workloads"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A row is dead once its caller has left the node, or its revision, workload or Service is gone.
const (
	// keepDead is how long a dead row outlives its last call, so that Prometheus can scrape its final values.
	keepDead = 5 * time.Minute
	// keepIdle is how long another row is kept without calls, if the table is more than half full or has no room.
	keepIdle = time.Hour
)

// subjects are the objects that a row describes.
type subjects struct {
	caller, callee callstats.Party
	service        string
}

// newDeadCheck returns a function that reports whether one of a row's subjects is gone. It caches its results. active is a
// caller that is known to exist.
func (r *Receiver) newDeadCheck(active callstats.Party) func(subjects) bool {
	var callers map[callstats.Party]bool
	var lookup *workloads.Lookup
	return func(s subjects) bool {
		if r.o.Store.Len() == 0 || r.o.Started != nil && !notify.IsClosed(r.o.Started) {
			return false // the source has not synced
		}
		if callers == nil {
			callers, lookup = map[callstats.Party]bool{active: true}, workloads.NewLookup(r.o.Store)
			for _, pod := range r.o.Store.OnNode(r.o.Node) {
				callers[partyOf(pod.Workload, pod.OwnerName).Stable()] = true
			}
		}
		namespace, name, hasService := strings.Cut(s.service, "/")
		switch {
		case !callers[s.caller]:
			return true
		case hasService && !r.o.Directory.HasService(nodecache.Name{Namespace: namespace, Name: name}):
			return true
		case s.callee.Revision != "":
			revision := r.o.Store.Revision(s.callee.Namespace, s.callee.Revision)
			return revision == nil || revision.Pods == 0
		}
		return lookup.IsGone(s.callee)
	}
}

// anyRow is a row of calls or of connections.
type anyRow struct {
	subjects
	counted     time.Time
	calls       *row
	connections *connectionRow
}

// isStandIn reports whether a row has only successful calls to a workload's unknown revision, as when a new pod is called
// before the agent has seen it. Later calls are counted by revision.
func (r anyRow) isStandIn() bool {
	if r.calls == nil || r.callee.Workload == "" || r.callee.Revision != "" {
		return false
	}
	return len(r.calls.outcomes) == 1 && r.calls.outcomes[outcomeKey{status: callstats.StatusOK}] != nil
}

func (t *totals) allRows() iter.Seq[anyRow] {
	return func(yield func(anyRow) bool) {
		for _, r := range t.rows {
			if !yield(anyRow{subjects{r.caller, r.callee, r.service}, r.counted, r, nil}) {
				return
			}
		}
		for k, r := range t.connections {
			if !yield(anyRow{subjects{k.Caller, k.Callee, k.Service}, r.counted, nil, r}) {
				return
			}
		}
	}
}

func (t *totals) removeAny(r anyRow) {
	if r.calls != nil {
		t.remove(r.calls)
	} else {
		t.removeConnectionRow(r.connections)
	}
}

// expire removes the rows that have been idle for long enough, and reports whether there were any.
func (t *totals) expire(now time.Time, isDead func(subjects) bool) (changed bool) {
	isCrowded := t.series > t.limit/2
	for r := range t.allRows() {
		idle := now.Sub(r.counted)
		isVague := r.callee.Workload == "" && r.service == "" // nothing shows when its destination is gone
		if idle > keepIdle && (isCrowded || isVague) || idle > keepDead && (r.isStandIn() || isDead(r.subjects)) {
			t.removeAny(r)
			changed = true
		}
	}
	t.past.expire(now)
	return changed
}

// eviction makes room for the series of one flush. The zero value evicts nothing.
type eviction struct {
	isDead func(subjects) bool
	now    time.Time
}

// evictionBatch is the share of the limit that one scan of the table frees.
const evictionBatch = 64

// makeRoom reports whether a caller may add a series. If necessary, it evicts the dead or idle rows that were called least
// recently.
func (t *totals) makeRoom(caller callstats.Party) bool {
	hasRoom := func() bool { return quota.MayGrow(t.byCaller[caller], t.series, t.limit) }
	if hasRoom() || t.eviction.isDead == nil || t.limit == 0 {
		return hasRoom()
	}
	needsOwn := !quota.MayGrow(t.byCaller[caller], 0, t.limit)
	var candidates []anyRow
	for r := range t.allRows() {
		isIdle := t.eviction.now.Sub(r.counted) > keepIdle
		if (!needsOwn || r.caller == caller) && (isIdle || t.eviction.isDead(r.subjects)) {
			candidates = append(candidates, r)
		}
	}
	slices.SortFunc(candidates, func(a, b anyRow) int { return a.counted.Compare(b.counted) })
	for i, r := range candidates {
		if i > t.limit/evictionBatch && hasRoom() {
			break
		}
		t.removeAny(r)
	}
	if !hasRoom() && (!needsOwn || len(candidates) == 0) {
		t.eviction.isDead = nil // another scan would find nothing
	}
	return t.makeRoom(caller)
}
