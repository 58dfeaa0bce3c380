package balance

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// maxExamples is the number of calls that a member keeps to explain its weight, and maxExamplePeers limits the peers whose
// calls are shown beside them.
const maxExamples, maxExamplePeers = 16, 16

// example is a call as users see it. Weights do not depend on examples.
type example struct {
	end        int64 // Unix nanoseconds
	duration   time.Duration
	method     *method
	calls      float32
	outcome    Outcome
	isSlow     bool
	isEstimate bool
}

// examples are a member's latest calls, oldest first.
type examples []example

func (es *examples) add(s *sample, h *method, c comparison) {
	if len(*es) == maxExamples {
		*es = slices.Delete(*es, 0, 1)
	}
	isSlow := c.relative > 0 && c.chance[slow] < slowChance && s.outcome != TimedOut
	*es = append(*es, example{s.end.UnixNano(), s.duration, h, float32(s.Calls), s.outcome, isSlow, s.isEstimate})
}

// summarize sorts the calls by duration, and counts them.
func (es examples) summarize(s symptom) callstats.Evidence {
	slices.SortFunc(es, func(a, b example) int { return cmp.Compare(a.duration, b.duration) })
	var calls, failed, slow, timed, median float64
	for _, e := range es {
		n := float64(e.calls)
		calls, slow, timed = calls+n, slow+n*oneIf(e.isSlow), timed+n*oneIf(e.outcome != untimed)
		failed += n * oneIf(e.outcome.isFailure() || s == rejecting && e.outcome == Rejected)
	}
	for _, e := range es {
		if timed > 0 && e.outcome != untimed {
			timed, median = timed-2*float64(e.calls), e.duration.Seconds()
		}
	}
	if len(es) > 0 && es[len(es)/2].isEstimate {
		return callstats.Evidence{MedianSeconds: median, Proxyless: true}
	}
	round := func(x float64) int { return int(math.Round(x)) }
	return callstats.Evidence{Calls: round(calls), Failed: round(failed), Slow: round(slow), MedianSeconds: median}
}

// evidenceFor summarizes a member's calls since a time, and the calls of healthy peers to the same methods.
func (p *pool) evidenceFor(m *member, s symptom, since time.Time) (pod, peers callstats.Evidence) {
	if s == notOK {
		return p.reportedEvidence(m)
	}
	own := slices.DeleteFunc(slices.Clone(m.examples), func(e example) bool { return time.Unix(0, e.end).Before(since) })
	if i := slices.IndexFunc(own, func(e example) bool { return e.isSlow }); i > 0 && s == slow && !since.IsZero() {
		own = own[i:] // an episode can begin by chance before the fault
	}
	var others examples
	for _, peer := range p.members {
		if peer == m || peer.trust < 0.8 || len(others) >= maxExamplePeers*maxExamples {
			continue
		}
		for _, e := range peer.examples {
			if slices.ContainsFunc(own, func(o example) bool { return o.method == e.method }) {
				others = append(others, e)
			}
		}
	}
	return own.summarize(s), others.summarize(s)
}

// reportedEvidence summarizes the episode of a member's symptom notOK, and the last minute of its healthy peers.
func (p *pool) reportedEvidence(m *member) (pod, peers callstats.Evidence) {
	var others callstats.ProxylessCalls
	for _, peer := range p.members {
		if peer != m && peer.trust >= 0.8 {
			others.Add(peer.totals[0].proxyless)
			others.Add(peer.totals[1].proxyless)
		}
	}
	own := m.evidence[notOK].bad
	return callstats.Evidence{Calls: int(math.Round(own.Weight)), Failed: int(math.Round(own.Sum)), Proxyless: true},
		callstats.Evidence{Calls: int(others.Calls), Failed: int(others.NotOK), Proxyless: true}
}

// explain returns the weight that clients have for a member, with its main reason, and the member's demotion if any.
func (p *pool) explain(m *member) (callstats.Weight, *callstats.Demotion) {
	w := callstats.Weight{Value: m.published, Reason: callstats.WeightHealthy}
	s, own := m.penalties.worst()
	if m.isDemoted() {
		s = m.demotion.symptom
	}
	// A fault matters more to users than a factor that lowers the weight further.
	other := min(max(m.penalties.speed, m.penalties.zone), math.Ln2)
	switch {
	case !m.isDemoted() && p.isStandby(m):
		w = callstats.Weight{Reason: callstats.WeightStandby}
	case !m.isDemoted() && m.published == 1 && !m.Remote:
	case m.penalties.peerFinding > max(own, other) && own < demotedPenalty:
		w.Reason, w.ReportedBy = m.peerFinding.symptom.reason(), m.peerFinding.nodes
	case m.isDemoted() || own > other:
		e := &m.evidence[s]
		w.Reason, w.Since, w.Recovering = s.reason(), e.since, e.lastRatio < 1 && own < demotedPenalty
		w.Pod, w.Peers = p.evidenceFor(m, s, e.since)
		if !m.isDemoted() {
			w.LastSeen = e.lastBad
		}
	case !m.Remote || m.penalties.speed > m.penalties.zone:
		w.Reason = callstats.WeightCapacity
		w.Pod, w.Peers = p.evidenceFor(m, slow, time.Time{})
	case p.zone.isSpilling:
		w.Reason = callstats.WeightSpillOver
	default:
		w.Reason = callstats.WeightOtherZone
	}
	if !m.isDemoted() {
		return w, nil
	}
	w.Since = m.demotion.since
	return w, &callstats.Demotion{
		Since: w.Since, Reason: s.demotionReason(), Weight: w.Value, Recovering: w.Recovering, Pod: w.Pod, Peers: w.Peers,
		OnTrial: m.trial != nil,
	}
}

// isStandby reports whether a member gets calls only if a higher priority becomes unavailable.
func (p *pool) isStandby(m *member) bool {
	first := p.members[0]
	return m.priority > 1 || m.priority == 1 && (!first.isAlone || !first.isDemoted())
}
