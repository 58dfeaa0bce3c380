package balance

import "time"

// Weights react to a few calls, and are often restored moments later. A demotion is what users are told about: a low
// weight for a fault that has lasted.
const (
	// A member is demoted at about a fifth of its weight, and restored at about three quarters.
	demotedPenalty  = 1.5
	restoredPenalty = 0.3
	// Calls from confirmTime after the weight fell must prove the fault again, with a score of confirmScore. A garbage
	// collection is over by then, and a change in all pods has become the norm.
	confirmTime  = time.Second
	confirmScore = 4.5
	// Until then, the pod gets a call every confirmSeconds, unless that takes more than confirmWeight.
	confirmSeconds = 5.0
	confirmWeight  = 0.025
	// If reports stop for silenceTime, nothing can refute a fault that was shorter than confirmTime. Its penalty ends.
	silenceTime = 3 * time.Second
	// A peer finding leaves too few calls for a confirmation. It counts once other nodes have upheld it for upheldTime.
	upheldTime = 10 * time.Second
)

// demotion describes a member whose weight is low because of a fault. It is reported once it is confirmed.
type demotion struct {
	since       time.Time
	symptom     symptom
	score       float64 // towards confirmScore
	isConfirmed bool
}

// observe adds what a call has added to the evidence. d may be nil.
func (d *demotion) observe(about symptom, s *sample, score float64) {
	if d != nil && about == d.symptom && s.end.Sub(d.since) >= confirmTime {
		d.score = max(d.score+score, 0)
	}
}

func (m *member) isDemoted() bool { return m.demotion != nil && m.demotion.isConfirmed }

// dropBriefFaults implements silenceTime.
func (m *member) dropBriefFaults() {
	for s := range symptoms {
		if e := &m.evidence[s]; e.penalty() > 0 && e.span() < confirmTime {
			e.setScore(threshold)
		}
	}
}

// updateDemotion reports whether the member was just demoted or restored.
func (m *member) updateDemotion(now time.Time) bool {
	was := m.isDemoted()
	symptom, penalty := m.penalties.worst()
	isUpheld := m.penalties.peerFinding > 0 && now.Sub(m.peerFinding.since) >= upheldTime
	if isUpheld && m.penalties.peerFinding > penalty {
		symptom, penalty = m.peerFinding.symptom, m.penalties.peerFinding
	}
	isLow := penalty >= demotedPenalty && m.weight <= factorOf(demotedPenalty)
	switch {
	case was && m.trial != nil && penalty >= restoredPenalty:
	case m.isWarmingUp() && symptom == slow, max(penalty, m.penalties.speed*oneIf(was)) < restoredPenalty || m.weight == 1:
		m.demotion = nil
	case was || !isLow:
	case m.demotion == nil:
		m.demotion = &demotion{since: now, symptom: symptom}
	default:
		m.demotion.symptom, m.demotion.isConfirmed = symptom, isUpheld || m.demotion.score >= confirmScore
	}
	return was != m.isDemoted()
}

// logDemotion records that a member was just demoted or restored.
func (b *Balancer) logDemotion(p *pool, m *member) {
	log := b.o.Logger.With("callers", p.id.Namespace, "service", p.name(), "pod", m.name())
	if _, d := p.explain(m); d != nil {
		b.demotions.WithLabelValues(p.id.Namespace, d.Reason).Inc()
		log.Info("demoted pod", "reason", d.Reason, "calls", d.Pod.Calls, "failed", d.Pod.Failed, "slow", d.Pod.Slow)
	} else {
		log.Info("restored pod")
	}
}

// updateGauge recounts the demoted pods. A pod that is demoted on several ports of a Service counts once.
func (b *Balancer) updateGauge() {
	type labels struct{ namespace, service, reason string }
	pods := map[labels]map[string]bool{}
	for _, p := range b.pools {
		for _, m := range p.members {
			if !m.isDemoted() {
				continue
			}
			l := labels{p.id.Namespace, p.name(), m.demotion.symptom.demotionReason()}
			if pods[l] == nil {
				pods[l] = map[string]bool{}
			}
			pods[l][m.ID] = true
		}
	}
	b.demoted.Reset()
	for l, ids := range pods {
		b.demoted.WithLabelValues(l.namespace, l.service, l.reason).Set(float64(len(ids)))
	}
}
