package balance

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// peerFindingPenalty applies to a pod that other nodes report. Together, the nodes still probe it.
	peerFindingPenalty = 4.5
	// refutation is what each of this node's own good calls takes off that penalty.
	refutation = 2.3
	// peerFindingHarm is the assumed cost of a call to a reported pod, in usual durations; see [group.penaltyFor].
	peerFindingHarm = 2.8
	// Among many nodes, two or three can agree by chance, while a real fault soon has convincingNodes, the most that are
	// counted. Fewer are outweighed by a good call of this node within contradictionSeconds.
	convincingNodes      = 4
	contradictionSeconds = 6.0
	// All nodes follow a peer finding together, which can overload the other pods, and get them reported in turn. If
	// cascadeShare of the pods were reported within cascadeTime, peer findings are ignored.
	cascadeShare = 0.4
	cascadeTime  = 30 * time.Second
)

// peerFinding is the effect of other nodes' findings on a member. The zero value means that there are none.
type peerFinding struct {
	nodes    int
	symptom  symptom
	refuted  float64
	isHeeded bool
	since    time.Time
}

// observe lets this node's own calls override the peer finding.
func (w *peerFinding) observe(about symptom, s *sample, o observation) {
	if about == notOK {
		about = failing
	}
	switch {
	case w.nodes == 0 || about != w.symptom:
	case o.isBad:
		w.refuted = 0
	case o.ratio < 1 && s.outcome != Rejected:
		w.refuted += refutation * s.Calls
	}
}

// setPeerFindings applies the findings of other nodes.
func (p *pool) setPeerFindings(findings []Finding, now time.Time) {
	byID := make(map[string]Finding, len(findings))
	for _, f := range findings {
		byID[f.Member] = f
	}
	for _, m := range p.members {
		w := &m.peerFinding
		f, ok := byID[m.ID]
		if !ok {
			p.falseAlarms[w.symptom] += oneIf(w.nodes > 0 && now.Sub(w.since) < briefTime)
			*w = peerFinding{}
			continue
		}
		if w.nodes == 0 {
			w.since = now
		}
		if w.nodes, w.symptom = f.Nodes, failing; f.Reason == callstats.DemotedSlow {
			w.symptom = slow
		}
		m.reportedAt = now
	}
	p.isUrgent = true
}

// contradictsPeerFinding reports whether this node's own calls outweigh the nodes that report the member.
func (m *member) contradictsPeerFinding(now time.Time) bool {
	return m.peerFinding.nodes < convincingNodes && now.Sub(m.succeededAt).Seconds() < contradictionSeconds &&
		max(m.evidence[m.peerFinding.symptom].score, m.evidence[notOK].score) < threshold/2
}

// limitPeerFindings heeds the peer findings for at most a third of the members, those that most nodes report.
func (g *group) limitPeerFindings(now time.Time) {
	var peerFindings []*peerFinding
	lately := 0.0
	for _, m := range g.members {
		if m.peerFinding.isHeeded = false; m.peerFinding.nodes > 0 && !m.contradictsPeerFinding(now) {
			peerFindings = append(peerFindings, &m.peerFinding)
		}
		lately += oneIf(now.Sub(m.reportedAt) < cascadeTime)
	}
	if lately >= cascadeShare*float64(len(g.members)) {
		return
	}
	slices.SortStableFunc(peerFindings, func(a, b *peerFinding) int { return b.nodes - a.nodes })
	for _, w := range peerFindings[:min(len(peerFindings), len(g.members)/3)] {
		w.isHeeded = true
	}
}
