package balance

import (
	"math"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// runDiscount scales how much less a call proves if bad calls arrive in runs; see [member.add].
const runDiscount = 0.5

// member is a pod in a pool.
type member struct {
	resources.PoolMember
	priority     int
	slowStartEnd time.Time // zero unless the member was new when it joined
	// isAlone is set for the only member of the first priority. Its peers get no calls until it is demoted.
	isAlone bool

	// What is known about the pod.
	evidence       [symptoms]evidence
	isAlarmed      [symptoms]bool // see [falseAlarms.observe]
	peerFinding    peerFinding
	succeededAt    time.Time // the last good call
	reportedAt     time.Time // see cascadeTime
	recent         recent
	speed          speed
	picks          picks
	proxyless      proxylessMember
	totals         [2]totals
	examples       examples
	lastSlow       span    // see [pauses]
	spared         float64 // see maxSpared
	wasBrieflySlow bool    // at the previous review
	isRateLimited  bool    // since the last review

	trial        *trial  // nil unless one is running
	probes       speed   // the calls since the pod became slow
	usual        float64 // the log latency of the trusted pods, with which both are compared
	failedTrials int

	// trust is how much the member's calls count when others are compared with them, between 0 and 1.
	trust     float64
	penalties penalties
	// weight follows from the penalties. published is the weight at the last update, and configured is what
	// clients were sent for it; see [member.target].
	weight, published, configured float64
	demotion                      *demotion // nil unless demoted
}

// span is the time that a call took.
type span struct {
	end      time.Time
	duration time.Duration
}

func newMember(pm resources.PoolMember) *member {
	return &member{PoolMember: pm, trust: 1, weight: 1, published: 1, configured: 1}
}

// name returns the pod's name, or its address.
func (m *member) name() string {
	if m.Pod.Name == "" {
		return m.Addr.String()
	}
	return m.Pod.String()
}

// add learns from a call to a method. unreported is the number of the member's calls that sidecars usually still hold
// back. It reports whether the member's weight or findings may have to change immediately.
func (m *member) add(s *sample, h *method, c comparison, unreported float64, alarms *falseAlarms) (isUrgent bool) {
	if c.relative > 0 {
		m.recent.relative.Add(c.relative, s.Calls)
		m.speed.add(math.Log(c.relative), s)
		m.addToTrial(math.Log(c.relative), s)
	}
	for symptom := range symptoms {
		if c.chance[symptom] == 0 {
			continue
		}
		e := &m.evidence[symptom]
		o := symptom.observe(s.outcome, c.chance[symptom])
		m.recent.bad[symptom].Count(o.isBad, s.Calls)
		if o.isBad {
			h.isComplete[symptom] = s.IsCertain
		}
		calls := 1.0
		if h.isComplete[symptom] {
			if o.ratio < 1 {
				calls = s.Calls // the calls that were not reported were good too
			}
			// Bad calls are reported sooner and more often than good ones, so even a healthy pod's arrive in runs.
			calls /= 1 + runDiscount*o.usual*(s.Stride-1+unreported)
		}
		if e.score == 0 && o.ratio > 1 {
			e.margin = alarms.margin(symptom)
		}
		relative := 0.0
		if symptom == slow {
			relative = c.relative
		}
		before := e.penalty()
		m.demotion.observe(symptom, s, e.add(s, o, relative, calls))
		alarms.observe(m, symptom, o)
		if math.Abs(e.penalty()-before) > minChange || o.ratio > findingRatio {
			isUrgent = true
		}
		m.peerFinding.observe(symptom, s, o)
	}
	if s.outcome == Succeeded {
		m.succeededAt = s.end
	}
	return isUrgent
}

// suspicion returns the highest penalty that the certainty of any symptom justifies.
func (m *member) suspicion() float64 {
	return max(m.evidence[slow].penalty(), m.evidence[failing].penalty(), m.evidence[rejecting].penalty(),
		m.evidence[notOK].penalty())
}

// errorShare estimates the share of the member's calls that were not OK.
func (m *member) errorShare() float64 {
	return max(m.picks.errorShare(), (m.recent.bad[notOK].Sum-1)/(m.recent.bad[notOK].Weight+1))
}

// recent describes the calls of about the last second.
type recent struct {
	bad      [symptoms]fading.Mean // the share of calls with each symptom
	relative fading.Mean           // see [comparison.relative]
}

// add adds other calls, whose weight is scaled by the factor.
func (r *recent) add(other *recent, factor float64) {
	for s := range symptoms {
		r.bad[s] = r.bad[s].Plus(other.bad[s], factor)
	}
	r.relative = r.relative.Plus(other.relative, factor)
}

// fade has a separate factor for the outcomes in load reports, which are far more frequent than their latencies.
func (r *recent) fade(factor, outcomes float64) {
	kept := r.bad[notOK]
	kept.Fade(outcomes)
	r.add(r, factor-1)
	r.bad[notOK] = kept
}

// completed returns the number of calls that got a response.
func (r *recent) completed() float64 {
	return r.relative.Weight + r.bad[notOK].Weight - r.bad[notOK].Sum
}
