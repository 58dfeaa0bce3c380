package calls

import (
	"cmp"
	"context"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// lockRetry is the retry interval while another process holds the lock.
	lockRetry = 200 * time.Millisecond
	// saveInterval is how often totals are saved. After a sidecar exits, minSaveInterval applies instead.
	saveInterval, minSaveInterval = 15 * time.Second, time.Second
	sweepInterval                 = time.Minute
	// lockTimeout is how long this agent waits for its predecessor to save.
	lockTimeout = 10 * time.Second
)

// Run counts calls while this agent holds the sockets, until ctx is canceled. [Receiver.CloseStreams] saves the final
// totals.
func (r *Receiver) Run(ctx context.Context, holding *notify.Flag) {
	var waitsSince, releasedAt, savedAt, sweptAt time.Time
	tapped := map[string]bool{}
	for ctx.Err() == nil {
		changed, now := holding.Changed(), time.Now()
		holds := holding.IsSet()
		wait := r.updateTaps(tapped, now)
		// due reports whether a deadline has passed. If not, the loop wakes up in time for it.
		due := func(deadline time.Time) bool {
			wait = min(wait, deadline.Sub(now))
			return !now.Before(deadline)
		}
		if holds {
			releasedAt = time.Time{}
		} else {
			waitsSince, releasedAt = time.Time{}, cmp.Or(releasedAt, now)
		}
		switch counting := r.isCounting(); {
		case !counting && !holds:
			r.o.Health.Set(health.Calls, health.ByOtherAgent)
		case !counting:
			waitsSince = cmp.Or(waitsSince, now)
			r.acquire(now.Sub(waitsSince) > lockTimeout)
			savedAt, sweptAt, wait = now, now, min(wait, lockRetry)
		case !holds && due(releasedAt.Add(lockTimeout/2)):
			// CloseStreams normally releases the totals, but it may have run before this agent started counting.
			r.release()
		case due(sweptAt.Add(sweepInterval)):
			sweptAt = now
			r.NoteUnrecorded(r.currentUnrecorded(now.Add(-2*sweepInterval), false)...)
			r.sweep(now)
			r.removeDenialSeries(now)
		case due(savedAt.Add(saveInterval)), r.hasEndedSidecar() && due(savedAt.Add(minSaveInterval)):
			savedAt = now
			r.save()
		}
		select {
		case <-changed:
		case <-r.wake:
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
}

func (r *Receiver) isCounting() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ledger != nil
}

func (r *Receiver) hasEndedSidecar() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ledger != nil && r.ledger.SidecarEnded
}

// acquire starts counting unless another agent still is. force overrides that check.
func (r *Receiver) acquire(force bool) {
	file := <-r.file
	defer func() { r.file <- file }()
	s, err := file.open(r.o.Series, time.Now(), force)
	if s == nil {
		return // another agent has not saved yet
	}
	state := health.OK
	if err != nil {
		state = health.On(health.Degraded, "totals were reset: "+err.Error())
		r.log.Warn("failed to load call totals; starting from zero", "error", err)
	}
	r.o.Health.Set(health.Calls, state)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ledger, r.streams.refuse = s, false
}

// release stops counting and hands the totals over to the next agent.
func (r *Receiver) release() {
	file := <-r.file
	defer func() { r.file <- file }()
	now := time.Now()
	r.mu.Lock()
	s := r.ledger
	r.ledger = nil
	r.mu.Unlock()
	if s == nil {
		return
	}
	r.write(file, s.Close(now))
	file.unlock()
	notify.Wake(r.wake)
}

// save saves the totals if they have changed.
func (r *Receiver) save() {
	file := <-r.file
	defer func() { r.file <- file }()
	var saved *ledger.Saved
	r.withLedger(func(l *ledger.Ledger) { saved = l.Checkpoint(time.Now()) })
	if saved != nil {
		r.write(file, saved)
	}
}

// write writes the state file, and logs the first of a series of failures.
func (r *Receiver) write(file *stateFile, s *ledger.Saved) {
	err := file.write(s)
	if err != nil && !file.failed {
		r.log.Warn("failed to save call totals; the next agent will start from older values", "error", err)
	}
	file.failed = err != nil
}
