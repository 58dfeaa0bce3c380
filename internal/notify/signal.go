// Package notify tells goroutines that in-process state has changed, so that they need not poll it.
package notify

import "sync/atomic"

// Signal broadcasts changes to any number of waiters. The zero value is ready to use, and it is safe for concurrent use.
//
// A reader must get the channel before it reads the state. A change during the read then closes that channel:
//
//	for {
//		changed := signal.Changed()
//		use(state())
//		<-changed
//	}
type Signal struct {
	next atomic.Pointer[chan struct{}] // nil while nobody waits
}

// Changed returns a channel that the next call of [Signal.Notify] closes.
func (s *Signal) Changed() <-chan struct{} {
	for {
		if c := s.next.Load(); c != nil {
			return *c
		}
		if c := make(chan struct{}); s.next.CompareAndSwap(nil, &c) {
			return c
		}
	}
}

// Notify wakes all waiters. Call it after the change. It never blocks, and allocates nothing.
func (s *Signal) Notify() {
	if c := s.next.Swap(nil); c != nil {
		close(*c)
	}
}
