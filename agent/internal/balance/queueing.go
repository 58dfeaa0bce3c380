package balance

import (
	"math"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

// In a pool with spare capacity, taking calls from a suspect costs nothing. In a busy pool it moves the queue to the
// other pods, which then become suspects in turn. A busy pool shows in the durations of its trusted pods: a queue
// makes successive calls to a pod slow together. That needs no healthy period to compare with.
const (
	// minCovariance is what a client's node causes when its own load changes.
	minCovariance = 0.02
	// covarianceSigmas is the number of standard errors that chance explains.
	covarianceSigmas = 2.0
	// minPairs is the number of pairs of samples below which the standard error is unreliable.
	minPairs = 8.0
	// maxProduct limits what one pair adds, so that a rare stall does not look like constant queueing.
	maxProduct = 1.0
	// maxQueueing is reached when queues double and halve durations.
	maxQueueing = 0.7
	// queueingSeconds is how slowly queueing fades. Caution removes the symptom, but the pool is still busy.
	queueingSeconds = 40.0
)

// updateQueueing sets g.queueing after some seconds. within is the variance of the log durations at a pod.
func (g *group) updateQueueing(within, seconds float64) {
	var covariance fading.Mean
	for _, m := range g.members {
		covariance = covariance.Plus(m.speed.covariance, m.trust)
	}
	if covariance.Weight < minPairs {
		covariance = fading.Mean{}
	}
	excess := covariance.Or(0) - minCovariance - covarianceSigmas*min(within, maxProduct/2)/math.Sqrt(covariance.Weight+1)
	g.queueing = clamp(math.Sqrt(max(excess, 0)), g.queueing*math.Exp(-seconds/queueingSeconds), maxQueueing)
}

func (m *member) isBrieflySlow() bool { return m.penalties.evidence[slow] > math.Ln2 && !m.isDemoted() }

// noteMovedQueue raises g.queueing if one pod has just recovered while its calls have made another pod slow. In a small
// pool, that would escalate before the correlation is certain.
func (g *group) noteMovedQueue() {
	var recovered, suspected int
	for _, m := range g.members {
		if m.isBrieflySlow() {
			suspected++
		} else if m.wasBrieflySlow && m.penalties.evidence[slow] == 0 {
			recovered++
		}
	}
	if 5*min(recovered, suspected) >= len(g.members) {
		g.queueing = max(g.queueing, maxQueueing/2)
	}
}
