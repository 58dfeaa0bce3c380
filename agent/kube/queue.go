package kube

import (
	"context"
	"slices"
	"sync"

	"github.com/fingerpost/fingerpost/agent/internal/podrecord"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// change is the new state of one object.
type change struct {
	object podrecord.Object // nil if the object is deleted
	// deletedUIDs are the UIDs that are known to be deleted. None means any UID.
	deletedUIDs []string
}

// queue holds the changes of a watch that are not yet applied: one for each name, which sums
// up all events of the name. So the watch never waits for the worker, and a slow worker
// costs little memory.
type queue struct {
	wake chan struct{} // capacity 1

	// mu protects the fields below. Store.mu can be taken under it.
	mu       sync.Mutex
	pending  map[nodecache.Name]change
	heldList bool             // pending held a whole list
	order    []nodecache.Name // the names in pending, by their first change
	inFlight *nodecache.Name  // the change that is being applied
	enqueued uint64           // names that were ever put into order
	finished uint64           // names of these whose change was applied
	waiters  []waiter
}

// waiter waits until so many names are finished.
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

// remove enqueues the deletion of the object with the name and UID.
func (q *queue) remove(name nodecache.Name, uid string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	c := change{deletedUIDs: []string{uid}}
	switch p, waits := q.pending[name]; {
	case !waits:
	case p.object != nil && p.object.ObjectUID() != uid:
		return // the late deletion of an earlier object
	case p.object != nil:
		c.deletedUIDs = nil // the store can hold an earlier object
	case len(p.deletedUIDs) == 0:
		return
	default:
		c.deletedUIDs = append(slices.Clone(p.deletedUIDs), uid)
	}
	q.setLocked(name, c)
}

// removeAny enqueues the deletion of the object with the name, whatever its UID.
func (q *queue) removeAny(name nodecache.Name) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.setLocked(name, change{})
}

// replace enqueues the objects of a complete list, and deletes all other names: those that
// the store holds, and those in the queue.
func (q *queue) replace(objects []podrecord.Object, heldNames func() []nodecache.Name) {
	q.mu.Lock()
	defer q.mu.Unlock()
	listed := make(map[nodecache.Name]struct{}, len(objects))
	q.heldList = true
	// New objects come first, so that an owner whose pods were all replaced always has some.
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

// setLocked replaces the change of the name. mu must be held.
func (q *queue) setLocked(name nodecache.Name, c change) {
	if _, waits := q.pending[name]; !waits {
		q.order = append(q.order, name)
		q.enqueued++
	}
	q.pending[name] = c
	notify.Wake(q.wake)
}

// work applies one change after another until ctx ends. So readers of the store and of the
// directory wait for at most one change.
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

// next waits for a change, after which finish must be called. It returns false when ctx ends.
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
		if q.heldList { // a map does not shrink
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

// waitApplied waits until everything in the queue is applied, and returns the error of ctx if
// that ends before.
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
