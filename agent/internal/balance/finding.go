package balance

import "time"

const (
	// maxFindings limits the findings that this node shares for a pool.
	maxFindings = 32
	// One call with an [observation.ratio] above findingRatio is a finding for findingSeconds, or for as long as other
	// nodes agree. A node may call a pod only every few seconds, and a finding takes effect only with a second node's.
	findingRatio   = 100.0
	findingSeconds = 2.0
	// That ends after maxFalseAlarms. If many nodes call a pool with a long tail or with occasional errors, two of them
	// always have such a call.
	maxFalseAlarms = 2.5
	// findingPenalty is the penalty from which evidence is a finding.
	findingPenalty = 2.0
)

// Finding says that a member of a pool is much worse than its peers.
type Finding struct {
	Member string // [resources.PoolMember.ID]
	Reason string // callstats.DemotedSlow or callstats.DemotedFailing
	Nodes  int    // how many nodes report it; 0 in this node's own findings
}

// findings returns what this node's own calls have shown.
func (p *pool) findings(now time.Time) (findings []Finding) {
	for _, m := range p.members {
		for _, s := range [...]symptom{failing, rejecting, notOK, slow} {
			e := &m.evidence[s]
			age := now.Sub(e.lastBad)
			// Any pod of a busy pool has a few slow calls. If all nodes then avoid it, no call can refute them.
			isUpheld := m.peerFinding.nodes > 0 && (s != slow || age < upheldTime)
			isFresh := e.lastRatio > findingRatio && p.falseAlarms[s] < maxFalseAlarms && (isUpheld || age.Seconds() < findingSeconds)
			if s == slow && m.isWarmingUp() {
				continue
			}
			if (isFresh || m.penalties.evidence[s] >= findingPenalty) && len(findings) < maxFindings {
				findings = append(findings, Finding{Member: m.ID, Reason: s.demotionReason()})
				break
			}
		}
	}
	return findings
}
