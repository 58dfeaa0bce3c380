package balance

import (
	"math"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// overloadInterval is the time between two updates, in which each sidecar sends one batch of samples.
	overloadInterval = flushInterval
	// Futile shedding is suspended for minSuspension, and twice as long each time that it is futile again.
	minSuspension, maxSuspension = 30 * time.Second, 10 * time.Minute
	// overloadAge is how long an overload is reported after it was last seen.
	overloadAge = 15 * time.Second
)

// overload decides when a pool sheds calls:
//
//	pressure ──critical──▶ spillOver ──all pods slow──▶ limiter ──▶ gates ──▶ the sidecars' leases
type overload struct {
	policy   resources.SheddingPolicy
	loadedAt time.Time // of policy
	pressure pressure
	gates    []*gate
	limiter  *limiter // nil unless the pool sheds

	updatedAt    time.Time
	wasCritical  bool      // at the last update
	seenAt       time.Time // when the pool was last overloaded
	suspension   time.Duration
	resumeAt     time.Time
	hadSuccesses bool // when the suspension began
}

// addToOverload adds a unary call.
func (b *Balancer) addToOverload(p *pool, from *sidecar, c *Call, s *sample, now time.Time) {
	if c.Hidden || c.Outcome == Neutral || c.Outcome == RateLimited {
		return
	}
	b.loadPolicy(p, now)
	if g := p.gate(from, c.Cluster, now); g != nil {
		from.sampling.noteUse(false, now)
		g.add(c, s)
	}
	// Errors and cancellations can skip the queue.
	if c.Deadline > 0 && (c.Outcome == Succeeded || c.Outcome == TimedOut) {
		p.overload.pressure.add(c, s)
	}
}

func (b *Balancer) loadPolicy(p *pool, now time.Time) {
	if o := &p.overload; b.o.Shedding != nil && now.Sub(o.loadedAt) > membersAge {
		o.policy, o.loadedAt = b.o.Shedding(p.id), now
	}
}

// protect updates a pool's protection if that is due, and returns the longest time until it must be called again.
func (b *Balancer) protect(p *pool, now time.Time) time.Duration {
	o := &p.overload
	age := now.Sub(o.updatedAt)
	if age >= overloadInterval {
		wasShedding := o.limiter != nil
		if wasShedding {
			b.loadPolicy(p, now)
		}
		b.updateOverload(p, age.Seconds(), now)
		o.updatedAt, age = now, 0
		if isShedding := o.limiter != nil; isShedding && !wasShedding {
			b.o.Logger.Warn("service is overloaded; shedding calls", "service", p.name(), "callers", p.id.Namespace)
		} else if wasShedding && !isShedding {
			b.o.Logger.Info("stopped shedding calls", "service", p.name(), "callers", p.id.Namespace,
				"suspended", now.Before(o.resumeAt))
		}
	}
	if o.limiter == nil && !o.wasCritical {
		return idleInterval
	}
	return overloadInterval - age
}

func (b *Balancer) updateOverload(p *pool, seconds float64, now time.Time) {
	o := &p.overload
	o.forgetGates(now.Add(-forgetGateAfter))
	inFlight, hasShed := o.measureGates(seconds)
	// Expired calls are reported before the samples of the same time, so one update is no proof.
	isCritical := o.pressure.newSamples > 0 && o.pressure.isCritical()
	isOverloaded := isCritical && o.wasCritical && o.pressure.arePodsSlow()
	if o.pressure.newSamples > 0 || now.Sub(p.calledAt) > overloadAge {
		o.wasCritical = isCritical
	}
	if isOverloaded {
		o.seenAt = now
	}
	b.updateSpillOver(p, o.policy.Enabled && (isCritical || o.limiter != nil), now)
	switch {
	case !o.policy.Enabled:
		o.limiter = nil
	case o.limiter != nil:
		o.continueShedding(seconds, inFlight, hasShed, now)
	case isOverloaded && !o.isSuspended(now) && now.After(p.spillOver.settlesAt):
		if !o.pressure.hasRisen() {
			o.pressure.usual = 0 // it was measured during the overload
		}
		o.limiter = newLimiter(&o.pressure, inFlight)
		o.limiter.backlog, o.resumeAt = 2*o.suspension.Seconds(), time.Time{}
	case now.Sub(o.seenAt) > overloadAge && o.pressure.newSamples > 0 && o.pressure.byPod == nil:
		o.suspension, o.resumeAt = 0, time.Time{}
	}
	for _, g := range o.gates {
		if o.limiter == nil {
			g.open()
		} else {
			g.allowForUnreported(&o.pressure, seconds)
			g.restrict(o.limiter.limit, o.policy.MaxRequests)
		}
		g.hasShed = false
	}
	o.pressure.learnUsual(seconds, o.limiter == nil)
	if o.limiter == nil {
		o.pressure.age(seconds, maxMemory)
	} else { // a low limit yields few samples, and must not outlast its cause
		o.pressure.age(seconds, max(o.pressure.criticalDeadline(), 1))
	}
}

// measureGates returns the calls in flight at the gate of a typical call, by Little's law, and whether any was shed.
func (o *overload) measureGates(seconds float64) (inFlight float64, hasShed bool) {
	var typical average
	for _, g := range o.gates {
		g.busy.weight += seconds
		typical.add(g.busy.or(0), g.busy.or(0))
		g.busy.fade(math.Exp(-min(seconds, 5)))
		hasShed = hasShed || g.hasShed
	}
	return typical.or(0), hasShed
}

func (o *overload) continueShedding(seconds, inFlight float64, hasShed bool, now time.Time) {
	switch o.limiter.update(&o.pressure, seconds, inFlight, hasShed); {
	case o.limiter.isFutile():
		o.suspension = min(max(2*o.suspension, minSuspension), maxSuspension)
		o.limiter, o.resumeAt = nil, now.Add(o.suspension)
		o.pressure.usual, o.hadSuccesses = o.pressure.typicalLatency(), !o.pressure.doAllExpire()
	case o.limiter.isIdle(), o.limiter.isStale(&o.pressure):
		o.limiter = nil
	}
}

func (o *overload) hasShedRecently() bool { return o.limiter != nil && o.limiter.isShedding() }

// isSuspended reports whether shedding must not start. A suspension was a mistake if it ended all successes.
func (o *overload) isSuspended(now time.Time) bool {
	return now.Before(o.resumeAt) && (!o.hadSuccesses || !o.pressure.doAllExpire())
}

// isLimitedWithStreams reports whether a limit applies to any sidecar that has open streams.
func (o *overload) isLimitedWithStreams() bool {
	return o.limiter != nil && slices.ContainsFunc(o.gates, func(g *gate) bool { return g.sidecar.streams[g.cluster] > 0 })
}

// reportOverload returns nil unless the pool is overloaded.
func (p *pool) reportOverload(now time.Time) *callstats.Overload {
	switch o := &p.overload; {
	case o.hasShedRecently():
		return &callstats.Overload{State: callstats.OverloadShedding, Limit: o.limiter.limit}
	case !o.policy.Enabled && now.Sub(o.seenAt) < overloadAge:
		return &callstats.Overload{State: callstats.OverloadUnprotected}
	case o.policy.Enabled && now.Before(o.resumeAt):
		return &callstats.Overload{State: callstats.OverloadSuspended}
	case p.spillOver.isMerged && p.zone.isSpilling:
		return &callstats.Overload{State: callstats.OverloadSpilling}
	}
	return nil
}
