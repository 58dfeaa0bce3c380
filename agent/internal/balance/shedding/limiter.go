package shedding

import (
	"math"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
)

const (
	// minLimit keeps enough calls going to measure the latency.
	minLimit = 0.2
	// startShare of the calls in flight are admitted when shedding starts.
	startShare = 0.2
	// burstRoom is added to an average number of calls in flight, because calls do not arrive evenly.
	burstRoom = 0.5
	// limitGain is the part of the error that is corrected per round: the time that a correction takes to show.
	limitGain = 0.5
	// fairness raises the target of small limits, so that the limits of independent agents converge.
	fairness = 0.4
	// After calmRounds below the target, the limit grows faster by calmGrowth with each round.
	calmRounds, calmGrowth = 2.0, 0.05
	// A latency that stays above the target for steadyRounds is accepted if fewer than fewExpired of the calls expire.
	steadyRounds, fewExpired = 3.0, 0.03
	// If it rose during the shedding, it must also outlast a cut of the limit by trialCut, a logarithm. Otherwise the
	// limiter would accept its own queue, again and again.
	trialCut = 0.35
	// A limiter is removed after idleTime seconds without a shed call. Until then, it reacts before calls expire.
	idleTime = 30.0
	// Shedding has paused after pauseTime seconds without a shed call, and resumes after resumeRounds above the target.
	pauseTime, resumeRounds = 6.0, 2.0
	// Shedding is futile if calls still expire after patience seconds, or deadlines if those are longer. longPatience
	// applies once it has helped, and while the servers may have a backlog: all calls expire, or the typical call is fast.
	patience, longPatience = 4.0, 30.0
)

// limiter finds the number of calls that each of a pool's breakers may have in flight. It knows neither the pods' capacity
// nor the other nodes' calls. All breakers have the same limit, so the busiest callers lose calls first.
type limiter struct {
	limit float64
	// lowest is the latency that shedding has achieved. It is above the usual latency if a dependency has slowed down.
	lowest float64
	// calm and strained are the rounds below and above the target.
	calm, strained float64
	// pendingCut is what remains of trialCut.
	pendingCut float64
	lastLevel  float64 // at the previous update
	// idle is the seconds without a shed call, and waited the seconds without a sample.
	idle, waited float64
	futility     float64 // the used share of the patience
	hasHelped    bool
	sawCollapse  bool    // nearly all calls expired at some time
	backlog      float64 // the seconds of work that may have piled up during a suspension
}

// newLimiter returns the limiter for a pool whose typical breaker has inFlight calls.
func newLimiter(p *pressure, inFlight float64) *limiter {
	share := max(startShare, 0.6*p.usual/p.typicalLatency())
	return &limiter{limit: share*inFlight + burstRoom, lowest: p.typicalLatency()}
}

// update adjusts the limit after some seconds.
func (l *limiter) update(p *pressure, seconds, inFlight float64, hasShed bool) {
	if l.idle += seconds; hasShed {
		l.idle = 0
	}
	if l.waited += seconds; p.newSamples == 0 {
		return
	}
	seconds, l.waited = l.waited, 0
	level := l.level(p)
	l.judge(p, level, min(seconds, sampling.MaxDelay.Seconds())) // a stall of the node is no evidence

	rounds := min(seconds/(1.5*sampling.FlushInterval.Seconds()+p.typicalLatency()), 1)
	if level < 1 {
		l.calm, l.strained, l.pendingCut = l.calm+rounds, 0, trialCut*oneIf(l.isShedding())
	} else {
		l.calm, l.strained = 0, l.strained+rounds
	}
	// After a pause, a short burst must not resume the shedding.
	if level >= 1 && (l.isShedding() || l.strained > resumeRounds || p.isCritical()) {
		l.limit = min(l.limit, 1.1*inFlight+2*burstRoom) // lowering a limit that is not reached has no effect
	}
	growth := -limitGain*math.Log(max(level, 0.1)) + calmGrowth*max(l.calm-calmRounds, 0)
	// A queue that is already growing needs no higher limit to reach the target.
	if growth > 0 && hasShed && l.lastLevel > 0 && level > l.lastLevel {
		growth = max(growth-math.Log(level/l.lastLevel)/rounds, 0)
	}
	l.lastLevel = level
	l.pendingCut += min(growth*rounds, 0)
	l.limit = min(max(l.limit*math.Exp(growth*rounds), minLimit), math.MaxUint32)
}

// level returns the latency as a multiple of the target.
func (l *limiter) level(p *pressure) float64 {
	base, isHarmless := p.usual, p.expired.Or(0) < fewExpired
	isSteady := l.strained > steadyRounds && l.pendingCut <= 0
	if latency := p.typicalLatency(); latency < l.lowest || isHarmless && isSteady {
		l.lowest = latency
	}
	if isHarmless {
		base = max(base, l.lowest)
	}
	return p.level(base) * (1 - fairness/(l.limit+1))
}

// judge updates the evidence that shedding does not help.
func (l *limiter) judge(p *pressure, level, seconds float64) {
	l.sawCollapse = l.sawCollapse || p.doAllExpire()
	switch expired := p.expired.Or(0); {
	case level < 0.9 && expired < 3*fewExpired:
		l.hasHelped = l.hasHelped || l.sawCollapse || p.level(p.usual) < 1
		// Otherwise a few calls may have met their deadline by luck, so the evidence fades by the sample.
		l.futility *= math.Pow(1-fewExpired, p.newSamples) * oneIf(!l.hasHelped)
	case level > 1 && expired >= fewExpired:
		// A low limit yields few samples. Waiting for more costs calls, unless they would all have expired.
		evidence := 2*p.newSamples/pressureSamples + 0.5*oneIf(!l.sawCollapse)
		certainty := min(evidence, 2*(1-expired), 1) * oneIf(!l.hasHelped && p.isSlow())
		l.futility += seconds / max(p.criticalDeadline(), 1) * max(certainty/patience, 1/(longPatience+l.backlog))
	}
}

func (l *limiter) isFutile() bool { return l.futility >= 1 }

func (l *limiter) isShedding() bool { return l.idle < pauseTime }

func (l *limiter) isIdle() bool { return l.idle >= idleTime }

// isStale reports whether the samples have ended, for example because only calls without a deadline remain. Nothing would
// raise the limit again.
func (l *limiter) isStale(p *pressure) bool { return l.waited >= idleTime+p.criticalDeadline() }

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
