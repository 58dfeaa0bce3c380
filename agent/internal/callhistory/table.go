package callhistory

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
)

// table is a bounded set of uses, with the checksums that agents compare. It is not safe for concurrent use.
type table struct {
	limit       int
	maxOfCaller int
	callers     map[string]*caller
	count       int                 // uses of all callers
	sums        [bucketCount]uint64 // per bucket, the sum of the hashes of its uses
	changes     uint64
}

// caller is a workload that calls others.
type caller struct {
	name string // NAMESPACE/KIND/NAME, or a namespace in [History.evicted]
	hash uint64
	uses map[call]span
}

func newTable(limit, maxOfCaller int) table {
	return table{limit: limit, maxOfCaller: maxOfCaller, callers: map[string]*caller{}}
}

// add merges a use into the table.
func (t *table) add(from string, c call, s span) {
	w := t.callers[from]
	if w == nil {
		w = &caller{from, hashOf(from), map[call]span{}}
		t.callers[from] = w
	}
	old, isKnown := w.uses[c]
	if isKnown {
		s = span{min(s.first, old.first), max(s.last, old.last)}
		if s == old {
			return
		}
		t.remove(w, c)
	}
	w.uses[c] = s
	t.count++
	t.sums[w.bucket()] += hashOfUse(w.name, c, s)
	t.changes++
}

func (t *table) remove(w *caller, c call) {
	t.sums[w.bucket()] -= hashOfUse(w.name, c, w.uses[c])
	delete(w.uses, c)
	t.count--
	t.changes++
}

func (t *table) sum() (sum uint64) {
	for _, s := range t.sums {
		sum += s
	}
	return sum
}

func (t *table) list() (uses []use) {
	for _, w := range t.callers {
		uses = w.list(uses)
	}
	return uses
}

// trim evicts and returns the uses that exceed the limits.
func (t *table) trim() (evicted []use) {
	for _, w := range t.callers {
		if len(w.uses) > t.maxOfCaller {
			evicted = append(evicted, t.evict(w.list(nil), t.maxOfCaller)...)
		}
	}
	if t.count > t.limit {
		evicted = append(evicted, t.evict(t.list(), t.limit)...)
	}
	return evicted
}

// mayHaveEvicted reports whether a call made on or after a day may have been evicted. A full table stays full, so this
// also holds after a restart, and for entries that a peer evicted.
func (t *table) mayHaveEvicted(since day) bool {
	if t.count >= t.limit && !t.hasUsesToEvictBefore(since) {
		return true
	}
	isOlder := func(u use) bool { return u.last < since }
	for _, w := range t.callers {
		if len(w.uses) >= t.maxOfCaller && !slices.ContainsFunc(w.list(nil), isOlder) {
			return true
		}
	}
	return false
}

// hasUsesToEvictBefore reports whether a full table would evict older uses before any call since a day.
func (t *table) hasUsesToEvictBefore(since day) bool {
	all, older := fairshare.Usage{}, fairshare.Usage{}
	for _, u := range t.list() {
		all.Add(u.namespace(), 1)
		if u.rank() < int(since)-shortLivedPenalty {
			older.Add(u.namespace(), 1)
		}
	}
	if largest, n := all.Largest(); n >= t.limit/2 {
		return older[largest] > 0
	}
	return len(older) > 0
}

// use is one entry of the history.
type use struct {
	caller *caller
	call
	span
}

func (u use) namespace() string { return party(u.caller.name).Namespace }

func (w *caller) list(uses []use) []use {
	for c, s := range w.uses {
		uses = append(uses, use{w, c, s})
	}
	return uses
}

// evict removes and returns all but kept of the uses, in the same order on every agent.
func (t *table) evict(uses []use, kept int) []use {
	slices.SortFunc(uses, func(a, b use) int {
		if n := cmp.Compare(b.rank(), a.rank()); n != 0 {
			return n
		}
		return cmp.Or(cmp.Compare(a.caller.name, b.caller.name), cmp.Compare(a.callee, b.callee), cmp.Compare(a.method, b.method))
	})
	evicted := fairshare.Trim(uses, kept, use.namespace)
	for _, u := range evicted {
		t.remove(u.caller, u.call)
		if len(u.caller.uses) == 0 {
			delete(t.callers, u.caller.name)
		}
	}
	return evicted
}

// shortLivedPenalty is how many days older the calls of bare pods and Jobs count. Each has a new name, and they would
// otherwise crowd out long-lived workloads.
const shortLivedPenalty = 100

// rank is lowest for the use to evict first.
func (u use) rank() int {
	if u.caller.isShortLived() {
		return int(u.last) - shortLivedPenalty
	}
	return int(u.last)
}

func (w *caller) isShortLived() bool {
	return strings.Contains(w.name, "/Pod/") || strings.Contains(w.name, "/Job/")
}

func (w *caller) bucket() int { return int(w.hash >> 56) }

// hashOf must never change, because agents of different releases compare its results.
func hashOf(text string) uint64 {
	sum := sha256.Sum256([]byte(text))
	return binary.BigEndian.Uint64(sum[:])
}

func hashOfUse(from string, c call, s span) uint64 {
	return hashOf(fmt.Sprintf("%s %s %s %d %d", from, c.callee, c.method, s.first, s.last))
}
