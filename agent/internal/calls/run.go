package calls

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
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
	// reportTime is the longest that totals are withheld from Prometheus after this agent starts counting. Until every
	// sidecar has reported, the totals may be lower than the previous agent's.
	reportTime = 3 * callstats.FlushInterval
	// tapTime is how long a tap stays active after it was requested.
	tapTime = 10 * time.Second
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
	return r.state != nil
}

func (r *Receiver) hasEndedSidecar() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state != nil && r.state.sidecarEnded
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
	r.state, r.streams.refuse = s, false
}

// release stops counting and hands the totals over to the next agent.
func (r *Receiver) release() {
	file := <-r.file
	defer func() { r.file <- file }()
	now := time.Now()
	r.mu.Lock()
	s := r.state
	r.state = nil
	r.mu.Unlock()
	if s == nil {
		return
	}
	for _, list := range s.sidecars {
		for _, sc := range list {
			s.countHeld(sc, now)
		}
	}
	r.write(file, s.saved(now))
	file.unlock()
	notify.Wake(r.wake)
}

// save saves the totals if they have changed.
func (r *Receiver) save() {
	file := <-r.file
	defer func() { r.file <- file }()
	r.mu.Lock()
	s := r.state
	if s == nil || s.changes == s.savedChanges && !s.sidecarEnded {
		r.mu.Unlock()
		return
	}
	now := time.Now()
	s.sidecarEnded = s.sidecarEnded && s.countHeldOfEnded(now)
	saved := s.saved(now)
	s.savedChanges = s.changes
	r.mu.Unlock()
	r.write(file, saved)
}

// write writes the state file, and logs the first of a series of failures.
func (r *Receiver) write(file *stateFile, s *savedState) {
	err := file.write(s)
	if err != nil && !file.failed {
		r.log.Warn("failed to save call totals; the next agent will start from older values", "error", err)
	}
	file.failed = err != nil
}

func (r *Receiver) sweep(now time.Time) {
	r.owners.clearCache()
	pods := map[string]bool{}
	r.mu.Lock()
	if r.state != nil {
		for pod := range r.state.sidecars {
			pods[pod] = true
		}
	}
	r.mu.Unlock()
	// An empty store means that the source has not synced.
	known := r.o.Store.Len() > 0
	for pod := range pods {
		pods[pod] = !known || r.podExists(pod)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state != nil {
		r.state.sweep(now, func(pod string) bool {
			exists, checked := pods[pod]
			return exists || !checked
		}, r.newDeadCheck(callstats.Party{}))
	}
	r.recent.removeOld(now)
	r.expireLoggedLocked(now)
}

// Tap makes the sidecar of a pod on this node ("namespace/name") report every call individually for tapTime. It ignores
// other pods.
func (r *Receiver) Tap(pod string) {
	if !r.podExists(pod) {
		return
	}
	r.mu.Lock()
	r.taps[pod] = time.Now().Add(tapTime)
	r.mu.Unlock()
	notify.Wake(r.wake)
}

// updateTaps notifies the sidecars whose tap starts or ends, and returns the time until the next tap expires. Only Run
// calls it, which keeps the notifications in order.
func (r *Receiver) updateTaps(on map[string]bool, now time.Time) time.Duration {
	var begin, end []string
	next := time.Duration(math.MaxInt64)
	r.mu.Lock()
	for pod, until := range r.taps {
		if !now.Before(until) {
			delete(r.taps, pod)
			continue
		}
		next = min(next, until.Sub(now))
		if !on[pod] {
			begin = append(begin, pod)
		}
	}
	for pod := range on {
		if _, ok := r.taps[pod]; !ok {
			end = append(end, pod)
		}
	}
	r.mu.Unlock()
	for _, pod := range begin {
		on[pod] = true
		r.setTap(pod, true)
	}
	for _, pod := range end {
		delete(on, pod)
		r.setTap(pod, false)
	}
	return next
}

func (r *Receiver) setTap(pod string, on bool) {
	if r.o.SetTap != nil {
		r.o.SetTap(pod, on)
	}
}
