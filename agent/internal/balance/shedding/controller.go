// Package shedding limits the calls that sidecars have in flight while a pool of pods is overloaded.
//
//	calls ──▶ pressure ──all pods slow──▶ limiter ──▶ breakers ──▶ the sidecars' leases
//
// Nothing in it is safe for concurrent use.
package shedding

import (
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// Interval is the time between two updates, in which each sidecar sends one batch of samples.
	Interval = sampling.FlushInterval
	// Futile shedding is suspended for minSuspension, and twice as long each time that it is futile again.
	minSuspension, maxSuspension = 30 * time.Second, 10 * time.Minute
	// overloadAge is how long an overload is reported after it was last seen.
	overloadAge = 15 * time.Second
)

// Controller decides when a pool sheds calls. The zero value only detects overloads.
type Controller struct {
	Enabled bool
	// MaxRequests is the configured limit, which a breaker must not exceed.
	MaxRequests uint32

	pressure pressure
	methods  methods
	queueing queueing
	breakers []*breaker
	limiter  *limiter // nil unless the pool sheds

	calledAt     time.Time
	wasCritical  bool      // at the last update
	seenAt       time.Time // when the pool was last overloaded
	queuedAt     time.Time // the same, with enough concurrent calls to form a queue
	suspension   time.Duration
	resumeAt     time.Time
	hadSuccesses bool // when the suspension began
}

// Add adds a call.
func (o *Controller) Add(from *Sidecar, c *Call, now time.Time) {
	p, m := &o.pressure, o.methods.of(c)
	usual, high := m.usual()
	m.add(c, !o.IsIdle())
	o.queueing.add(c)
	if b := o.breaker(from, c.Cluster, now); b != nil {
		from.sampler.NoteUse(false, now)
		isQueued := p.hadQueue && c.Total.Seconds() > max(minRise*usual, 2*shortQueue*p.criticalDeadline())
		b.add(c, c.hasExpired() || isQueued && (p.hasRisen() || usual == 0))
	}
	// A deadline that other callers' calls often exceed expires at any load.
	if c.Deadline.Seconds() > high && (c.Succeeded || c.TimedOut) {
		p.add(c)
		o.calledAt = now
	}
}

// IsLimiting reports whether limits apply.
func (o *Controller) IsLimiting() bool { return o.limiter != nil }

// IsIdle reports whether updates can wait for the next call.
func (o *Controller) IsIdle() bool { return o.limiter == nil && !o.wasCritical }

// NeedsCapacity reports whether the pool should use all of its pods, because calls are or will soon be shed.
func (o *Controller) NeedsCapacity() bool { return o.Enabled && (o.isCritical() || o.limiter != nil) }

func (o *Controller) isCritical() bool { return o.pressure.newSamples > 0 && o.pressure.isCritical() }

// Close removes all limits.
func (o *Controller) Close(now time.Time) { o.forgetBreakers(now) }

// Update updates the limits after some seconds, which are at least an [Interval]. Shedding starts only if mayStart is set.
func (o *Controller) Update(seconds float64, mayStart bool, now time.Time) {
	o.forgetBreakers(now.Add(-forgetBreakerAfter))
	inFlight, hasShed := o.measureBreakers(seconds)
	// Expired calls are reported before the samples of the same time, so one update is no proof.
	isCritical := o.isCritical()
	isOverloaded := isCritical && o.wasCritical && o.pressure.arePodsSlow()
	if o.pressure.newSamples > 0 || now.Sub(o.calledAt) > overloadAge {
		o.wasCritical = isCritical
	}
	canQueue := o.queueing.update(&o.pressure, seconds)
	if isOverloaded {
		o.seenAt = now
	}
	if isOverloaded && canQueue {
		o.queuedAt = now
	}
	switch {
	case !o.Enabled:
		o.limiter = nil
	case o.limiter != nil:
		o.continueShedding(seconds, inFlight, hasShed, now)
	case isOverloaded && !o.isSuspended(now) && mayStart && inFlight > 0:
		if !o.pressure.hasRisen() {
			o.pressure.usual = 0 // it was measured during the overload
		}
		o.limiter = newLimiter(&o.pressure, inFlight)
		o.limiter.backlog, o.resumeAt = 2*o.suspension.Seconds(), time.Time{}
	case now.Sub(o.seenAt) > overloadAge && o.pressure.newSamples > 0 && o.pressure.byPod == nil:
		o.suspension, o.resumeAt = 0, time.Time{}
	}
	for _, b := range o.breakers {
		if !b.isAffected || o.limiter == nil {
			b.open()
		} else {
			b.allowForUnreported(&o.pressure, b.sidecar.sampler.Share(), seconds)
			b.restrict(o.limiter.limit, o.MaxRequests)
		}
		b.hasShed = false
	}
	o.pressure.learnUsual(seconds, o.limiter == nil)
	if o.limiter == nil {
		o.pressure.age(seconds, forgetBreakerAfter.Seconds())
	} else { // a low limit yields few samples, and must not outlast its cause
		o.pressure.age(seconds, max(o.pressure.criticalDeadline(), 1))
	}
}

// measureBreakers returns the calls in flight at the breaker of a typical call, by Little's law, and whether any was shed.
func (o *Controller) measureBreakers(seconds float64) (inFlight float64, hasShed bool) {
	var typical fading.Mean
	for _, b := range o.breakers {
		b.busy.Weight += seconds
		if b.isAffected = b.delayed.Or(0) >= minDelayed || b.isAffected && o.limiter != nil; b.isAffected {
			typical.Add(b.busy.Or(0), b.busy.Or(0))
		}
		b.delayed.Fade(math.Exp(-seconds))
		b.busy.Fade(math.Exp(-min(seconds, 5)))
		hasShed = hasShed || b.hasShed
	}
	return typical.Or(0), hasShed
}

func (o *Controller) continueShedding(seconds, inFlight float64, hasShed bool, now time.Time) {
	switch o.limiter.update(&o.pressure, seconds, inFlight, hasShed); {
	case o.limiter.isFutile():
		o.suspension = min(max(2*o.suspension, minSuspension), maxSuspension)
		o.limiter, o.resumeAt = nil, now.Add(o.suspension)
		o.pressure.usual, o.hadSuccesses = o.pressure.typicalLatency(), !o.pressure.doAllExpire()
	case o.limiter.isIdle(), o.limiter.isStale(&o.pressure):
		o.limiter = nil
	}
}

// HasShedRecently reports whether calls were shed in the last seconds.
func (o *Controller) HasShedRecently() bool { return o.limiter != nil && o.limiter.isShedding() }

// isSuspended reports whether shedding must not start. A suspension was a mistake if it ended all successes.
func (o *Controller) isSuspended(now time.Time) bool {
	return now.Before(o.resumeAt) && (!o.hadSuccesses || !o.pressure.doAllExpire())
}

// IsLimitedWithStreams reports whether a limit applies to any sidecar that has open streams.
func (o *Controller) IsLimitedWithStreams() bool {
	return o.limiter != nil && slices.ContainsFunc(o.breakers, func(b *breaker) bool { return b.sidecar.streams[b.cluster] > 0 })
}

// Report returns nil unless the pool is overloaded.
func (o *Controller) Report(now time.Time) *callstats.Overload {
	switch {
	case o.HasShedRecently():
		return &callstats.Overload{State: callstats.OverloadShedding, Limit: o.limiter.limit}
	case !o.Enabled && now.Sub(o.queuedAt) < overloadAge:
		return &callstats.Overload{State: callstats.OverloadUnprotected}
	case o.Enabled && now.Before(o.resumeAt):
		return &callstats.Overload{State: callstats.OverloadSuspended}
	}
	return nil
}

// Call is a unary call that a sidecar has admitted.
type Call struct {
	Cluster, Method string
	Addr            netip.Addr
	Total           time.Duration
	Deadline        time.Duration // the caller's timeout, or 0
	// A call that neither succeeded nor timed out may have skipped the queue.
	Succeeded, TimedOut bool
	sampling.Weight
}

func (c *Call) logLatency() float64 { return math.Log(max(c.Total, time.Millisecond).Seconds()) }

// usedDeadline returns the share of its deadline that the call took, or 0 if it has none.
func (c *Call) usedDeadline() float64 {
	if c.Deadline <= 0 {
		return 0
	}
	return min(max(c.Total.Seconds()/c.Deadline.Seconds(), 0), 1)
}

// hasExpired is false for a quick timeout, with which the server passed on another call's status.
func (c *Call) hasExpired() bool { return c.TimedOut && c.usedDeadline() > 0.5 }
