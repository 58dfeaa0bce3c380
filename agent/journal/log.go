// Package journal keeps a bounded log of the agent's recent decisions, for troubleshooting.
package journal

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

const (
	// DefaultSize is the default capacity of a [Journal].
	DefaultSize = 2048
	// maxText is the maximum length of [Entry.Text] in bytes.
	maxText = 256
	// maxResource is the same for [Entry.Resource], which a client can choose.
	maxResource = 1 << 10
	// An entry about pods is merged into the owner's latest one if that is at most mergeWithin old and among the last
	// mergeEntries.
	mergeWithin  = 10 * time.Second
	mergeEntries = 16
)

// Journal keeps the most recent decisions. If it is full, a namespace with more than half of the entries loses its own
// first. It is safe for concurrent use.
type Journal struct {
	size int

	// mu is a leaf lock, because callers of Add hold their own locks.
	mu      sync.Mutex
	entries fairshare.Log[Entry]
}

// New returns a journal that keeps size decisions. If size is not positive, it uses [DefaultSize].
func New(size int) *Journal {
	if size <= 0 {
		size = DefaultSize
	}
	return &Journal{size: size}
}

// Add adds a decision with the current time.
func (j *Journal) Add(e Entry) {
	e.At = time.Now()
	e.Text = format.Truncate(e.Text, maxText)
	e.Resource = format.Truncate(e.Resource, maxResource)
	j.mu.Lock()
	defer j.mu.Unlock()
	if e.Kind == Pods && j.mergeLocked(&e) {
		return
	}
	// An exported service appears in other namespaces, but its provider causes the entries.
	j.entries.Add(cmp.Or(e.Workload.Namespace, e.Namespace), e, j.size)
}

// mergeLocked adds the counts of e to a recent entry of the same owner, if there is one.
func (j *Journal) mergeLocked(e *Entry) bool {
	for i := j.entries.Len() - 1; i >= max(0, j.entries.Len()-mergeEntries); i-- {
		if old := j.entries.At(i); old.Kind == Pods && old.Owner == e.Owner {
			if e.At.Sub(old.At) > mergeWithin {
				return false
			}
			old.Joined, old.Left, old.Pod, old.At = old.Joined+e.Joined, old.Left+e.Left, e.Pod, e.At
			return true
		}
	}
	return false
}

// Last returns up to limit of the most recent entries that match keep, oldest first. A nil keep matches all. keep must
// not call the journal.
func (j *Journal) Last(limit int, keep func(*Entry) bool) []Entry {
	j.mu.Lock()
	defer j.mu.Unlock()
	var found []Entry
	for i := j.entries.Len() - 1; i >= 0 && len(found) < limit; i-- {
		if e := *j.entries.At(i); keep == nil || keep(&e) {
			found = append(found, e)
		}
	}
	slices.Reverse(found)
	slices.SortStableFunc(found, func(a, b Entry) int { return a.At.Compare(b.At) }) // a merged entry has a new time
	return found
}
