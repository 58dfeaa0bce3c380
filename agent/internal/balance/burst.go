package balance

import "time"

const (
	// A pod shares in a burst if errors within burstTime have raised its score above burstScore. The usual errors of a
	// pool rarely do that at most pods.
	burstTime, burstScore = time.Second, 1.0
	// Errors are the pods' own once they have spared a pod with a full weight maxSpared times in a row.
	maxSpared = 5
)

// excuseBurst discards the evidence from errors that most pods return at the same moment, as for a batch of bad requests.
// They are compared with the calls before them, so the pod with the most would get too few calls to refute them.
func (g *group) excuseBurst(s symptom, now time.Time) {
	var affected, others []*member
	var otherWeights float64
	var hasSuccesses, isSelective bool
	for _, m := range g.members {
		switch e := &m.evidence[s]; {
		case m.demotion != nil && now.Sub(m.demotion.since) > burstTime: // its fault is older
		case e.score > burstScore && now.Sub(e.lastBad) < burstTime:
			affected = append(affected, m)
			hasSuccesses = hasSuccesses || now.Sub(m.succeededAt) < silenceTime
		default:
			others = append(others, m)
			otherWeights += m.published
		}
	}
	if float64(len(affected)) <= max(otherWeights, 1) || !hasSuccesses {
		return
	}
	for _, m := range others {
		m.spared += m.published
		isSelective = isSelective || m.spared > maxSpared
	}
	for _, m := range affected {
		m.spared = 0
		if !isSelective {
			m.evidence[s] = evidence{}
		}
	}
}
