package balance

import (
	"math"
	"time"
)

// Measurements fade over a time or a number of samples, whichever takes longer, but within maxMemory seconds.
const (
	// [recent] must notice an overload before queues are long.
	recentSeconds = 0.7
	recentSamples = 30.0
	// [speed] must average over the ups and downs of a queue. Its samples are per member.
	speedSeconds = 4.0
	speedSamples = 20.0
	// [load] must follow a change of the call rate, but span several batches of samples.
	loadSeconds = 2.0
	maxMemory   = 120.0
)

// Evidence expires, so that a suspect gets calls again. A unit of score lasts for expiryCalls calls to the pool, which
// keeps failed probes near 0.05% of the calls. The rate per second has limits that bound the time to recover.
const (
	expiryCalls = 800.0
	minExpiry   = 0.06
	maxExpiry   = 0.5
	// In a large pool, a unit lasts for expiryRounds calls per member, or it would expire between two calls to a pod.
	expiryRounds = 8.0
	// sheddingExpiry applies while calls are shed. A suspect may only have had the longest backlog, and its capacity is
	// worth more than the probes.
	sheddingExpiry = 2.0
)

// A review takes time for each member. Without urgent calls, a pool is reviewed after reviewInterval if it has a new
// sample per membersPerSample members, and otherwise after idleInterval.
const (
	reviewInterval   = 400 * time.Millisecond
	membersPerSample = 16
	pendingInterval  = time.Second // see [pool.isPending]
)

func (p *pool) needsReview(now time.Time) bool {
	age := now.Sub(p.reviewedAt)
	return p.isUrgent ||
		age >= reviewInterval && p.newSamples*membersPerSample >= float64(len(p.members)) && p.newSamples > 0 ||
		age >= pendingInterval && p.isPending() ||
		age >= idleInterval && (p.newSamples > 0 || p.isSteered)
}

// isPending reports whether an update is postponed, or findings may have to be withdrawn.
func (p *pool) isPending() bool { return p.mustPublish || len(p.shared) > 0 }

// review updates the weights, and returns the members that were just demoted or restored.
func (p *pool) review(now time.Time) (changed []*member) {
	seconds := now.Sub(p.reviewedAt).Seconds()
	p.age(seconds)
	if now.Sub(p.calledAt) > silenceTime {
		for _, m := range p.members {
			m.dropBriefFaults()
		}
	}
	for i, g := range p.groups {
		g.limitPeerFindings(now)
		g.weigh(p.load.rate(), seconds)
		if i == 0 {
			g.expectPicks(p.newSamples)
			p.zone.apply(g, seconds)
		}
		g.normalize()
	}
	p.demoted = 0
	for _, m := range p.members {
		if m.updateDemotion(now) {
			changed, p.mustPublish = append(changed, m), p.mustPublish || m.isAlone
		}
		if m.isDemoted() {
			p.demoted++
		}
	}
	p.reviewedAt, p.newSamples, p.isUrgent = now, 0, false
	return changed
}

// age lets measurements fade and evidence expire.
func (p *pool) age(elapsed float64) {
	remaining := func(seconds, samples float64) float64 {
		return math.Exp(-max(min(elapsed/seconds, p.newSamples/samples), elapsed/maxMemory))
	}
	p.load.advance(elapsed, remaining(loadSeconds, recentSamples))
	p.falseAlarms.fade(elapsed)
	var (
		recent  = remaining(recentSeconds, recentSamples)
		speed   = remaining(speedSeconds, speedSamples*float64(len(p.members)))
		expired = elapsed * clamp(p.load.rate()/max(expiryCalls, expiryRounds*float64(len(p.members))), minExpiry, maxExpiry)
	)
	if p.overload.HasShedRecently() {
		expired = elapsed * sheddingExpiry
	}
	for _, m := range p.members {
		m.recent.fade(recent)
		m.speed.fade(speed)
		m.picks.fade(speed)
		for s := range symptoms {
			if e := &m.evidence[s]; e.score > 0 {
				e.setScore(e.score - expired)
			}
		}
	}
}
