package outage

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/fingerpost/fingerpost/internal/backoff"
)

const (
	firstPause = 500 * time.Millisecond
	maxPause   = 5 * time.Second
	// maxPauseAfterOutage is the longest pause while the API server may still be starting.
	maxPauseAfterOutage = time.Second
	// resetAfter is the idle time after which the backoff resets.
	resetAfter = 30 * time.Second
)

// Pause is the backoff state for requests that fail in quick succession. The zero value starts with no delay. It is not
// safe for concurrent use.
type Pause struct {
	next wait.Backoff // yields the mean of the next pause
	last time.Time    // when the last pause ended
}

// Pause backs off before a request. It returns ctx.Err() if ctx is done first.
func (o *Outage) Pause(ctx context.Context, p *Pause) error {
	var d time.Duration
	if time.Since(p.last) > resetAfter {
		p.next = backoff.Doubling(firstPause, maxPause)
	} else {
		if o.HasJustEnded() {
			p.next = backoff.Doubling(min(p.next.Duration, maxPauseAfterOutage), maxPause)
		}
		d = p.next.Step()
	}
	err := ctx.Err()
	if d > 0 {
		err = Sleep(ctx, backoff.Jitter(d))
	}
	p.last = time.Now()
	return err
}

// Sleep sleeps for d. It returns ctx.Err() if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
