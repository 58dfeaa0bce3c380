package kube

import (
	"context"
	"slices"
	"sync"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// change is the new state of one object.
type change struct {
	object podrecord.Object // nil if the object is deleted
	// deletedUIDs lists the UIDs known to be deleted. Empty means any UID.
	deletedUIDs []string
}

// queue holds a watch's unapplied changes, coalesced to one per name. The watch therefore never waits for the worker,
// and a slow worker costs little memory.
type queue struct {
	wake chan struct{} // capacity 1

	// mu protects the fields below. Store.mu can be taken under it.
	mu       sync.Mutex
	pending  map[nodecache.Name]change
	heldList bool             // pending has held a full list
	order    []nodecache.Name // the names in pending, ordered by first change
	inFlight *nodecache.Name  // the change that is being applied
	enqueued uint64           // total number of names added to order
	finished uint64           // how many of those have been applied
	waiters  []waiter
}

// waiter is called back once finished reaches enqueued.
type waiter struct {
	enqueued uint64
	done     func()
}

func newQueue() *queue {
	return &queue{wake: make(chan struct{}, 1), pending: map[nodecache.Name]change{}}
}

func (q *queue) upsert(o podrecord.Object) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.setLocked(o.Key(), change{object: o})
}

// offer is like upsert, but does not replace a pending change.
func (q *queue) offer(o podrecord.Object) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if _, waits := q.pending[o.Key()]; !waits {
		q.setLocked(o.Key(), change{object: o})
	}
}

// remove enqueues the deletion of the object with the name and UID.
func (q *queue) remove(name nodecache.Name, uid string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	c := change{deletedUIDs: []string{uid}}
	switch p, waits := q.pending[name]; {
	case !waits:
	case p.object != nil && p.object.ObjectUID() != uid:
		return // a late deletion of an earlier object
	case p.object != nil:
		c.deletedUIDs = nil // the store may hold an earlier object
	case len(p.deletedUIDs) == 0:
		return
	default:
		c.deletedUIDs = append(slices.Clone(p.deletedUIDs), uid)
	}
	q.setLocked(name, c)
}

// removeAny enqueues the deletion of the named object, regardless of its UID.
func (q *queue) removeAny(name nodecache.Name) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.setLocked(name, change{})
}

// replace enqueues the objects of a complete list, and deletions for all other names in the store or the queue.
func (q *queue) replace(objects []podrecord.Object, heldNames func() []nodecache.Name) {
	q.mu.Lock()
	defer q.mu.Unlock()
	listed := make(map[nodecache.Name]struct{}, len(objects))
	q.heldList = true
	// Add before deleting, so that an owner whose pods were all replaced is never left without pods.
	for _, o := range objects {
		listed[o.Key()] = struct{}{}
		q.setLocked(o.Key(), change{object: o})
	}
	others := slices.Concat(heldNames(), q.order)
	if q.inFlight != nil {
		others = append(others, *q.inFlight)
	}
	for _, name := range others {
		if _, ok := listed[name]; !ok {
			q.setLocked(name, change{})
		}
	}
}

// setLocked replaces the pending change for a name. mu must be held.
func (q *queue) setLocked(name nodecache.Name, c change) {
	if _, waits := q.pending[name]; !waits {
		q.order = append(q.order, name)
		q.enqueued++
	}
	q.pending[name] = c
	notify.Wake(q.wake)
}

// work applies changes one at a time until ctx is done, so readers of the store and the directory wait for at most one
// change.
func (q *queue) work(ctx context.Context, apply func(nodecache.Name, change)) {
	for {
		name, c, ok := q.next(ctx)
		if !ok {
			return
		}
		apply(name, c)
		q.finish()
	}
}

// next waits for a change. The caller must call finish after applying it. next returns false when ctx is done.
func (q *queue) next(ctx context.Context) (nodecache.Name, change, bool) {
	for ctx.Err() == nil {
		q.mu.Lock()
		if len(q.order) > 0 {
			name := q.order[0]
			q.order = q.order[1:]
			c := q.pending[name]
			delete(q.pending, name)
			q.inFlight = &name
			q.mu.Unlock()
			return name, c, true
		}
		q.order = nil
		if q.heldList { // maps do not shrink
			q.pending, q.heldList = map[nodecache.Name]change{}, false
		}
		q.mu.Unlock()
		select {
		case <-q.wake:
		case <-ctx.Done():
		}
	}
	return nodecache.Name{}, change{}, false
}

func (q *queue) finish() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inFlight = nil
	q.finished++
	q.waiters = slices.DeleteFunc(q.waiters, func(w waiter) bool {
		if w.enqueued > q.finished {
			return false
		}
		w.done()
		return true
	})
}

// whenApplied calls done when everything in the queue is applied. done is called with mu
// held, and must not block.
func (q *queue) whenApplied(done func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.finished >= q.enqueued {
		done()
		return
	}
	q.waiters = append(q.waiters, waiter{q.enqueued, done})
}

// waitApplied blocks until everything in the queue is applied. It returns ctx.Err() if ctx is done first.
func (q *queue) waitApplied(ctx context.Context) error {
	applied := make(chan struct{})
	q.whenApplied(func() { close(applied) })
	select {
	case <-applied:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// isIdle reports whether everything is applied.
func (q *queue) isIdle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.finished >= q.enqueued
}

func (q *queue) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.order)
}
