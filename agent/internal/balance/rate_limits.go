package balance

import (
	"math"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

// A rate-limited call cuts a share limit by the log ratio shareCut. The limit recovers by shareGrowth per second.
const shareCut, shareGrowth = 0.5, 0.005

// shareLimit limits the multiple of an even share that speed or its zone can give a pod. Rate limits apply per pod, so a
// rate-limited call says nothing about the pod, but shows that the calls must be divided more evenly.
type shareLimit float64

// update lowers the limit below the shares of the members that were rate-limited in the last seconds.
func (h *shareLimit) update(g *group, seconds float64) {
	var weights fading.Mean
	for _, m := range g.members {
		weights.Add(m.published, 1)
	}
	*h *= shareLimit(math.Exp(shareGrowth * seconds))
	for _, m := range g.members {
		if m.isRateLimited {
			*h = min(*h, shareLimit(max(factorOf(shareCut)*m.published/weights.Or(1), 1)))
		}
	}
}
