package balance

import (
	"math"
	"slices"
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
	// Beyond expiryMembers, a unit lasts longer, or it would expire between two calls to a pod.
	expiryMembers = 100.0
	// sheddingExpiry applies while calls are shed or rate-limited. A suspect may only have had the longest backlog, and its
	// capacity is worth more than the probes.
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
	age, samples := now.Sub(p.reviewedAt), p.newSamples+p.proxyless.newOutcomes
	hasEnoughSamples := samples > 0 && samples*membersPerSample >= float64(len(p.members))
	return p.isUrgent ||
		age >= reviewInterval && hasEnoughSamples ||
		age >= pendingInterval && p.isPending() ||
		age >= idleInterval && (samples > 0 || p.isSteered)
}

// isPending reports whether an update is postponed, findings may have to be withdrawn, or a trial or a slow start can
// begin or end.
func (p *pool) isPending() bool {
	return p.mustPublish || len(p.shared) > 0 || p.trials.running > 0 || p.hasSlowStart()
}

func (p *pool) hasSlowStart() bool { return len(p.members) > 0 && p.members[0].SlowStart > 0 }

// review updates the weights, and returns the members that were just demoted or restored.
func (p *pool) review(now time.Time) (changed []*member) {
	seconds := now.Sub(p.reviewedAt).Seconds()
	p.age(seconds)
	if now.Sub(p.calledAt) > silenceTime {
		for _, m := range p.members {
			m.dropBriefFaults()
		}
	}
	p.mustPublish = p.proxyless.updateDoubt(p, now) || p.mustPublish
	p.trials.running = 0
	for i, g := range p.groups {
		for _, s := range [...]symptom{failing, rejecting, notOK} {
			g.excuseBurst(s, now)
		}
		g.limitPeerFindings(now)
		g.weigh(p.rate(), seconds)
		if i == 0 {
			p.trials.update(g, now)
			p.shareLimit.update(g, seconds)
		}
		g.limitGain(clamp(float64(p.shareLimit), 1+minChange/2, maxGain))
		if i == 0 {
			g.expectPicks(p.newSamples)
			p.zone.apply(g, p.shareLimit, seconds)
		}
		g.normalize()
	}
	p.mustPublish = p.proxyless.update(p, seconds, now) || p.mustPublish
	p.demoted = 0
	for _, m := range p.members {
		m.isRateLimited = false
		if m.updateDemotion(now) {
			changed = append(changed, m)
			p.mustPublish = p.mustPublish || m.isAlone
		}
		if m.isDemoted() {
			p.demoted++
		}
	}
	p.reviewedAt = now
	p.isUrgent = false
	p.newSamples, p.proxyless.newOutcomes, p.proxyless.newLatencies = 0, 0, 0
	return changed
}

// age lets measurements fade and evidence expire.
func (p *pool) age(elapsed float64) {
	remaining := func(seconds, progress float64) float64 {
		return math.Exp(-max(min(elapsed/seconds, progress), elapsed/maxMemory))
	}
	timed, outcomes := p.newSamples+p.proxyless.newLatencies, p.proxyless.newOutcomes
	load := remaining(loadSeconds, (p.newSamples+outcomes)/recentSamples)
	p.load.advance(elapsed, load)
	p.proxyless.load.advance(elapsed, load)
	p.proxyless.unnamedErrors *= load
	p.falseAlarms.fade(elapsed)
	p.pauses.seen.Fade(math.Exp(-elapsed / pauseSeconds))
	var (
		recent   = remaining(recentSeconds, timed/recentSamples)
		reported = remaining(recentSeconds, (p.newSamples+outcomes)/recentSamples)
		speed    = remaining(speedSeconds, timed/(speedSamples*float64(len(p.members))))
		expired  = elapsed * min(max(p.rate()/expiryCalls, minExpiry)*min(expiryMembers/float64(len(p.members)), 1), maxExpiry)
	)
	if p.estimatesLatency() {
		speed = math.Exp(-elapsed / estimateSeconds)
	}
	if p.overload.HasShedRecently() || slices.ContainsFunc(p.members, func(m *member) bool { return m.isRateLimited }) {
		expired = elapsed * sheddingExpiry
	}
	for _, m := range p.members {
		m.recent.fade(recent, reported)
		m.speed.fade(speed)
		m.picks.fade(speed)
		lost := expired
		if m.proxyless.isAvoided {
			lost = max(lost, elapsed*avoidedExpiry)
		}
		for s := range symptoms {
			m.evidence[s].setScore(m.evidence[s].score - lost)
		}
	}
}
