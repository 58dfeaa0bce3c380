package balance

import (
	"math"
	"time"

	"github.com/fingerpost/fingerpost/xds/resources"
)

// gRPC libraries apply weights only by picking at random, and grpc-js reconnects with each update. So proxyless clients
// either call a pod or avoid it, and get weights only for differences that last.
const (
	// A pod is avoided from avoidedPenalty, until its evidence has expired to readmittedPenalty.
	avoidedPenalty, readmittedPenalty = 2.3, 0.7
	// avoidedExpiry is the lowest rate at which that evidence expires, since no call can refute it.
	avoidedExpiry = 0.15
	// Penalties are averaged over lastingSeconds. Weights apply from unevenPenalty, and end or change with lastingChange.
	lastingSeconds, unevenPenalty, lastingChange = 3.0, 0.6, 0.3
	// estimateSeconds is how slowly a speed fades that rests on estimates.
	estimateSeconds       = 10.0
	followTime, doubtTime = 10 * time.Second, 5 * time.Minute // see [proxylessPool.follows]
	// Least request beats weights if a client has comparedCalls in flight per pod.
	comparedCalls = 0.3
)

// proxylessPool is a pool's state for proxyless clients.
type proxylessPool struct {
	load                      load
	unnamedErrors             float64 // the calls in load that were not OK, and whose reports name no pod
	hasReports                bool
	roundRobinInterval        time.Duration // of the last report from such a library; 0 without one
	newOutcomes, newLatencies float64       // samples since the last review

	isUneven, keepsLeastRequest bool
	streamsAt                   time.Time // when a client last had [idleStreams]
	// follows is set while the sidecars have weights that clients should apply without averaging. The reports then name
	// only some pods, so doubt overrides it.
	follows, doubt   latch
	unconfirmedSince time.Time // the start of the doubt, while evidence from round robin remains
}

// proxylessMember is a member's state for proxyless clients.
type proxylessMember struct {
	progress []progress
	streams  idleStreams

	isAvoided    bool
	readmittedAt time.Time
	// lasting is the average penalty, and applied is the penalty that clients have.
	lasting, applied float64
}

// update decides after some seconds how proxyless clients call the pods, and reports whether that has changed.
func (x *proxylessPool) update(p *pool, seconds float64, now time.Time) (changed bool) {
	if !x.hasReports {
		return false
	}
	lowest, highest, slower := math.Inf(1), 0.0, 0.0
	for _, m := range p.members {
		changed = m.updateAvoidance(now) || changed
		own := &m.proxyless
		penalty := -math.Log(m.weight)
		if own.isAvoided {
			penalty = min(penalty, m.penalties.speed+m.penalties.zone)
		}
		penalty = min(penalty, avoidedPenalty+m.penalties.zone)
		own.lasting += (penalty - own.lasting) * -math.Expm1(-seconds/lastingSeconds)
		if !own.isAvoided && !p.isStandby(m) {
			lowest, highest = min(lowest, own.lasting), max(highest, own.lasting)
		}
		slower += oneIf(m.penalties.forLatency() > lastingChange)
	}
	isUneven := highest-lowest > unevenPenalty || x.isUneven && highest-lowest > lastingChange
	// Least request needs calls in flight to tell the pods apart, and knows no zones.
	needed := comparedCalls * float64(len(p.members)) / (1 + oneIf(x.keepsLeastRequest))
	keeps := p.zone.level < lastingChange && x.load.callsInFlight() > max(needed, 1)
	isStale := isUneven != x.isUneven || isUneven && keeps != x.keepsLeastRequest
	for _, m := range p.members {
		own := &m.proxyless
		isStale = isStale || isUneven && !own.isAvoided && math.Abs(own.lasting-own.applied) > lastingChange
	}
	if x.isUneven, x.keepsLeastRequest = isUneven, keeps; isStale {
		for _, m := range p.members {
			m.proxyless.applied = m.proxyless.lasting * oneIf(isUneven)
		}
	}
	followed := x.isFollowing()
	x.follows.update(!p.estimatesLatency() && (isUneven || slower > 1), followTime, now)
	return x.isFollowing() != followed || !followed && (changed || isStale)
}

// updateDoubt reports whether the doubt has begun or ended. In doubt, reports must name each pod, and random picks
// replace round robin, which sends each call of a fixed sequence to the same pods. Its evidence is discarded when the
// errors move to another pod. Evidence about latency is discarded immediately, unless reports are too rare to repeat it.
func (x *proxylessPool) updateDoubt(p *pool, now time.Time) (changed bool) {
	var slowness, failure float64
	haveErrorsMoved := false
	for _, m := range p.members {
		slowness = max(slowness, m.evidence[slow].penalty(), m.penalties.speed-unevenPenalty)
		failure = max(failure, m.evidence[notOK].penalty())
		wasSuspected := m.evidence[notOK].score > 0 && !m.evidence[notOK].since.After(x.unconfirmedSince)
		haveErrorsMoved = haveErrorsMoved || !wasSuspected && m.recent.bad[notOK].Sum > 0.5
	}
	seemsSlow := slowness > 0 && x.roundRobinInterval > 0 && p.estimatesLatency()
	hidesErrors := x.unnamedErrors > 1+x.load.calls/float64(2*len(p.members)+1)
	changed = x.doubt.update(seemsSlow || failure > 0 || hidesErrors, doubtTime, now)
	restartsLatency := seemsSlow && x.roundRobinInterval < time.Second
	if changed && x.roundRobinInterval > 0 && (failure > 0 || restartsLatency) {
		x.unconfirmedSince, haveErrorsMoved = now, false
	}
	if !x.unconfirmedSince.IsZero() && (haveErrorsMoved || restartsLatency) {
		x.unconfirmedSince = time.Time{}
		for _, h := range p.methods {
			h.records, h.next = nil, 0
		}
		for _, m := range p.members {
			m.evidence, m.speed, m.recent = [symptoms]evidence{}, speed{}, recent{}
		}
	}
	return changed
}

func (x *proxylessPool) isFollowing() bool { return x.follows.isSet && !x.doubt.isSet }

// latch stays set for some time after its condition held.
type latch struct {
	isSet bool
	until time.Time
}

func (l *latch) update(condition bool, hold time.Duration, now time.Time) (changed bool) {
	if condition {
		l.until = now.Add(hold)
	}
	changed, l.isSet = l.isSet != now.Before(l.until), now.Before(l.until)
	return changed
}

// updateAvoidance reports whether the member was just avoided or readmitted.
func (m *member) updateAvoidance(now time.Time) bool {
	own := &m.proxyless
	symptom, penalty := m.penalties.worst()
	if penalty = max(penalty, m.penalties.peerFinding); m.trial != nil {
		penalty, _ = m.appliedPenalties()
	}
	switch penalty = min(penalty, -math.Log(m.weight)); {
	case own.isAvoided && penalty < readmittedPenalty:
		own.readmittedAt = now
		for i, old := range own.progress {
			own.progress[i] = progress{of: old.of, usual: old.usual}
		}
	case !own.isAvoided && penalty >= avoidedPenalty:
		// A fault that has outlasted one absence is as certain as it can get without calls.
		if e := &m.evidence[symptom]; e.since.Before(own.readmittedAt) && e.lastBad.After(own.readmittedAt) {
			e.setScore(e.maxScore())
		}
	default:
		return false
	}
	own.isAvoided = !own.isAvoided
	return true
}

// steering returns nil if clients follow the sidecars.
func (x *proxylessPool) steering(members []*member) *resources.ProxylessSteering {
	if !x.hasReports || x.isFollowing() {
		return nil
	}
	s := &resources.ProxylessSteering{
		Weights: map[string]float64{}, KeepLeastRequest: x.keepsLeastRequest || !x.isUneven, NeedsReports: x.doubt.isSet,
	}
	for _, m := range members {
		if own := &m.proxyless; own.isAvoided || own.applied > 0 {
			s.Weights[m.ID] = factorOf(own.applied) * oneIf(!own.isAvoided)
		}
	}
	return s
}
