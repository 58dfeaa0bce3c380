package balance

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/shedding"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// overload connects a pool to load shedding.
type overload struct {
	shedding.Controller
	loadedAt, updatedAt time.Time // of the policy and the limits
}

// addToOverload adds a unary call.
func (b *Balancer) addToOverload(p *pool, from *sidecar, c *Call, s *sample, now time.Time) {
	if c.Hidden || c.Outcome == Neutral || c.Outcome == RateLimited {
		return
	}
	b.loadPolicy(p, now)
	p.overload.Add(from.limits, &shedding.Call{
		Cluster: c.Cluster, Method: c.Method, Addr: c.Addr, Total: c.Total, Deadline: c.Deadline,
		Succeeded: c.Outcome == Succeeded, TimedOut: c.Outcome == TimedOut, Weight: s.Weight,
	}, now)
}

func (b *Balancer) loadPolicy(p *pool, now time.Time) {
	if o := &p.overload; b.o.Shedding != nil && now.Sub(o.loadedAt) > membersAge {
		policy := b.o.Shedding(p.id)
		o.Enabled, o.MaxRequests, o.loadedAt = policy.Enabled, policy.MaxRequests, now
	}
}

// protect updates a pool's protection if that is due, and returns the longest time until it must be called again.
func (b *Balancer) protect(p *pool, now time.Time) time.Duration {
	o := &p.overload
	age := now.Sub(o.updatedAt)
	if age >= shedding.Interval {
		wasLimiting := o.IsLimiting()
		if wasLimiting {
			b.loadPolicy(p, now)
		}
		b.updateSpillOver(p, o.NeedsCapacity(), now)
		o.Update(age.Seconds(), now.After(p.spillOver.settlesAt), now)
		o.updatedAt, age = now, 0
		if o.IsLimiting() && !wasLimiting {
			b.o.Logger.Warn("service is overloaded; shedding calls", "service", p.name(), "callers", p.id.Namespace)
		} else if wasLimiting && !o.IsLimiting() {
			r := o.Report(now)
			b.o.Logger.Info("stopped shedding calls", "service", p.name(), "callers", p.id.Namespace,
				"suspended", r != nil && r.State == callstats.OverloadSuspended)
		}
	}
	if o.IsIdle() {
		return idleInterval
	}
	return shedding.Interval - age
}

// reportOverload returns nil unless the pool is overloaded.
func (p *pool) reportOverload(now time.Time) *callstats.Overload {
	r := p.overload.Report(now)
	if r == nil && p.spillOver.isMerged && p.zone.isSpilling {
		return &callstats.Overload{State: callstats.OverloadSpilling}
	}
	return r
}
