package notify

import (
	"context"
	"time"
)

// IsClosed reports whether a channel that carries no values is closed. A nil channel is open.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Wake signals the single receiver of a channel with capacity 1, unless a signal is already pending.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Sleep waits for d. It returns false if ctx ended first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// clockInterval bounds how late a waiter notices that the wall clock has jumped.
const clockInterval = 10 * time.Second

// UntilCheck returns how long to wait before comparing t with the wall clock again: the time until t, but at most 10
// seconds. The result is zero or negative once t has passed.
//
// Use it instead of [time.Until] to wait for an expiry. Timers and the monotonic clock stop while a machine is
// suspended, but certificates and tokens still expire.
func UntilCheck(t time.Time) time.Duration { return min(time.Until(t.Round(0)), clockInterval) }
