package balance

import (
	"math"
	"slices"
)

// A penalty is the negative natural logarithm of a factor of the weight.
const (
	// maxPenalty leaves a pod a thousandth of its weight, so that it is still probed.
	maxPenalty = 6.9
	// harmGain is the penalty per unit of log cost. A pod that is three times slower keeps under 1% of its weight, which
	// takes it out of the callers' 99th percentile.
	harmGain = 6.0
	// queueingDamping lowers that gain in a busy pool, to a quarter at the highest queueing. Weights would oscillate otherwise.
	queueingDamping = 4.0
	// failureCost is the cost of a failed call, in usual durations.
	failureCost = 100.0
	// backoff limits the time between calls to a suspect, as a multiple of the time for which its fault was observed.
	// A pause is forgiven within seconds, while a lasting fault is probed less and less often.
	backoff = 15.0
	// errorDistrust lowers the trust in a pod by its share of errors. Otherwise most pods could fail and be the norm.
	errorDistrust = 5.0
	// maxGain is the multiple of an even share that speed can earn. A pod may be fast because it responds wrongly.
	maxGain = 2.2
	// onlyResponderShare exceeds the share that a zone preference can give one pod.
	onlyResponderShare = 0.99
)

// penalties are the reasons for a member's weight. Only the highest of evidence, peer finding and speed applies, since they
// describe the same fault.
type penalties struct {
	evidence                 [symptoms]float64
	peerFinding, speed, zone float64
}

// worst returns the symptom with the highest penalty. Timeouts are slow and failing, and count as failing.
func (p *penalties) worst() (symptom, float64) {
	worst := failing
	for s := range symptoms {
		if p.evidence[s] > p.evidence[worst] && p.evidence[failing] < demotedPenalty {
			worst = s
		}
	}
	return worst, slices.Max(p.evidence[:])
}

// appliedPenalties returns the penalties that determine the member's weight.
func (m *member) appliedPenalties() (errors, latency float64) {
	p := &m.penalties
	errors = max(p.evidence[failing], p.evidence[rejecting], p.evidence[notOK])
	if m.peerFinding.symptom != slow {
		errors = max(errors, p.peerFinding)
	}
	if m.trial != nil {
		return errors, min(m.slowness(), m.trial.penalty)
	}
	return errors, m.slowness()
}

func (p *penalties) forLatency() float64 { return max(p.evidence[slow], p.speed) }

// group is a set of members that can take each other's calls: usually one priority.
type group struct {
	members []*member
	// queueing is the standard deviation that queues add to the log durations of trusted members.
	queueing float64
	variance float64 // of the log durations at a pod
}

// weigh sets the members' penalties after some seconds, apart from the zone preference.
// rate is the group's calls per second.
//
// The penalty for a symptom is the lowest of three: how certain the fault is, how much worse the pod is than its peers
// are now, and how long the fault has lasted. The second gives calls back to a slow pod when its peers become
// overloaded without it.
func (g *group) weigh(rate, seconds float64) {
	mean, within, between := g.variances()
	g.variance = within
	g.compareSpeeds(mean, within, between)
	all := g.updateTrust()
	g.updateQueueing(within, seconds)
	perPod := rate / float64(len(g.members))
	for _, m := range g.members {
		m.wasBrieflySlow = m.isBrieflySlow()
		m.penalties.evidence = [symptoms]float64{}
		m.penalties.peerFinding = 0
		if m.peerFinding.isHeeded {
			m.penalties.peerFinding = clamp(peerFindingPenalty-m.peerFinding.refuted, 0, g.penaltyFor(peerFindingHarm/all.relative.Or(1)))
		}
		if m.suspicion() == 0 {
			continue
		}
		peers := all
		peers.add(&m.recent, -m.trust)
		for s := range symptoms {
			if e := &m.evidence[s]; e.penalty() > 0 {
				e.retest(peers.bad[s].Or(0))
				m.penalties.evidence[s] = min(e.penalty(), g.harm(s, e, &peers), m.probeLimit(e, perPod))
			}
		}
	}
	g.noteMovedQueue()
	g.excuseOnlyResponder()
}

// excuseOnlyResponder removes the penalties for latency from a pod that completes nearly all calls. Its peers hang or
// refuse connections, so their past speed is no standard.
func (g *group) excuseOnlyResponder() {
	completed := 0.0
	for _, m := range g.members {
		completed += m.recent.completed()
	}
	for _, m := range g.members {
		if !m.isAlone && m.recent.completed() > onlyResponderShare*completed {
			m.penalties.evidence[slow], m.penalties.speed = 0, 0
		}
	}
}

// probeLimit returns the highest penalty that leaves a suspect enough calls. rate is its calls per second without one.
func (m *member) probeLimit(e *evidence, rate float64) float64 {
	skipped := backoff * (1 + e.span().Seconds()*rate)
	if !m.isDemoted() {
		skipped = min(skipped, max(confirmSeconds*rate, 1/confirmWeight))
	}
	return math.Log(skipped)
}

// penaltyFor returns the penalty for a pod whose calls cost the given multiple of its peers'. A difference that
// queues cause anyway does not count.
func (g *group) penaltyFor(harm float64) float64 {
	return harmGain / (1 + queueingDamping*g.queueing) * max(math.Log(harm)-g.queueing, 0)
}

// harm returns the penalty that the cost of a suspect's calls justifies.
func (g *group) harm(s symptom, e *evidence, peers *recent) float64 {
	if s == slow {
		if e.mayBeScheduling() {
			return 0
		}
		return g.penaltyFor(e.relative.Or(0) / max(peers.relative.Or(1), 1e-6)) // peers is a difference, with rounding errors
	}
	own, usual := e.bad.Or(0), peers.bad[s].Or(0)
	relief := max(peers.relative.Or(1)-1, 0) * (1 - own) // only the calls that it completes relieve slow peers
	cost := (1 + failureCost*own) / (1 + relief + failureCost*usual)
	return g.penaltyFor(cost)
}

// updateTrust sets the members' trust, relative to the best member. It returns the recent calls, weighted by trust.
func (g *group) updateTrust() (all recent) {
	distrust := func(m *member) float64 {
		return max(m.suspicion(), m.penalties.speed, m.penalties.peerFinding, errorDistrust*m.errorShare())
	}
	least := math.Inf(1)
	for _, m := range g.members {
		m.trust = distrust(m)
		least = min(least, m.trust)
	}
	for _, m := range g.members {
		m.trust = factorOf(m.trust - least)
		all.add(&m.recent, m.trust)
	}
	return all
}

// limitGain sets the weights. It lowers the penalties for latency as far as the gain requires, the smaller ones first.
// Pods that return errors have no such limit, because they add no capacity.
func (g *group) limitGain(gain float64) {
	total := func(relief float64) (sum float64) {
		for _, m := range g.members {
			errors, latency := m.appliedPenalties()
			if latency > 0 {
				part := relief / latency
				latency *= 1 - part*part*part
			}
			m.weight = factorOf(max(errors, latency))
			sum += m.weight
		}
		return sum
	}
	needed := total(math.Inf(1)) / gain
	// No penalty falls more than three times as fast as the relief grows, so these steps hardly overshoot.
	for relief, sum := 0.0, total(0); sum < needed; sum = total(relief) {
		relief += max(math.Log(needed/sum)/3, 0.03)
	}
}

// normalize scales the weights so that the highest is 1.
func (g *group) normalize() {
	highest := 0.0
	for _, m := range g.members {
		highest = max(highest, m.weight)
	}
	lowest := factorOf(maxPenalty)
	for _, m := range g.members {
		m.weight = max(m.weight/highest, lowest)
	}
}

func factorOf(penalty float64) float64 {
	if penalty <= 0 {
		return 1
	}
	return math.Exp(-penalty)
}
