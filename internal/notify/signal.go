// Package notify tells goroutines that in-process state has changed, so that they need not poll it.
package notify

import (
	"context"
	"sync/atomic"
)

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

// Flag is a boolean whose changes can be awaited. The zero value is unset, and it is safe for concurrent use.
type Flag struct {
	value   atomic.Bool
	changed Signal
}

// Set sets the value, and wakes all waiters if it has changed.
func (f *Flag) Set(value bool) {
	if f.value.Swap(value) != value {
		f.changed.Notify()
	}
}

// IsSet returns the value.
func (f *Flag) IsSet() bool { return f.value.Load() }

// Changed returns a channel that the next change closes. Call it before [Flag.IsSet].
func (f *Flag) Changed() <-chan struct{} { return f.changed.Changed() }

// Wait returns true once the flag is set, and false if ctx ends first.
func (f *Flag) Wait(ctx context.Context) bool { return f.waitFor(ctx, true) }

// WaitUnset returns true once the flag is not set, and false if ctx ends first.
func (f *Flag) WaitUnset(ctx context.Context) bool { return f.waitFor(ctx, false) }

func (f *Flag) waitFor(ctx context.Context, value bool) bool {
	for changed := f.Changed(); f.IsSet() != value; changed = f.Changed() {
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
	return true
}
