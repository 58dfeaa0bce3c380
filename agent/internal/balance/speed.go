package balance

import (
	"math"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

// Evidence finds pods whose calls stand out. It misses pods that are merely slower on average, as on older nodes,
// especially when queues blur the difference. Those pods have less capacity, so their weight follows their speed. This
// is negative feedback: a pod that gets fewer calls has shorter queues, and the others have longer ones.

const (
	// speedGain is the penalty per unit of log latency. At 1, equally busy pods would get weights in proportion to
	// their capacity, but latency is lowest if slow pods are less busy than fast ones.
	speedGain = 1.6
	// maxSpeedPenalty leaves a pod enough calls to keep its speed known.
	maxSpeedPenalty = 3.0
	// Differences in log latency below speedTolerance, or within speedSigmas standard errors, change nothing.
	speedTolerance = 0.15
	speedSigmas    = 1.0
	// noiseFactor is how much more than their standard errors the speeds of equal pods vary, since queues correlate calls.
	noiseFactor = 1.5
)

// speed is the mean logarithm of a pod's relative durations.
type speed struct {
	log            fading.Mean
	squares        float64 // the weighted sum of the squared logarithms
	squaredWeights float64
	// covariance is that of successive samples. last is the previous one, with its weight in ordinary samples.
	covariance        fading.Mean
	last, lastSamples float64
}

func (s *speed) add(log float64, from *sample) {
	if mean := s.log.Or(0); s.samples() > 3 {
		s.covariance.Add(clamp((log-mean)*(s.last-mean), -maxProduct, maxProduct), from.Samples()*s.lastSamples)
	}
	s.last, s.lastSamples = log, from.Samples()
	calls := from.Calls
	s.log.Add(log, calls)
	s.squares += calls * log * log
	s.squaredWeights += calls * calls
}

func (s *speed) fade(factor float64) {
	s.log.Fade(factor)
	s.covariance.Fade(factor)
	s.squares *= factor
	s.squaredWeights *= factor
}

// samples returns the number of equally weighted samples that would be as precise.
func (s *speed) samples() float64 {
	if s.log.Weight < 0.01 {
		return 0
	}
	return s.log.Weight * s.log.Weight / s.squaredWeights
}

// variances splits the variance of the log durations into the parts within and between pods.
func (g *group) variances() (mean, within, between float64) {
	var means, squaredMeans, spread fading.Mean
	pods := 0.0
	for _, m := range g.members {
		if n := m.speed.samples(); n > 0 {
			own := m.speed.log.Or(0)
			means.Add(own, n)
			squaredMeans.Add(own*own, n)
			spread = spread.Plus(fading.Mean{Sum: n * (m.speed.squares/m.speed.log.Weight - own*own), Weight: max(n-1, 0)}, 1)
			pods += min(n, 1)
		}
	}
	if pods <= 1 {
		return 0, 0, 0
	}
	// Until there are several calls per pod, assume that durations vary widely.
	mean, within = means.Or(0), spread.Plus(fading.Mean{Sum: 1, Weight: 1}, 1).Or(0)
	return mean, within, squaredMeans.Or(0) - mean*mean - noiseFactor*within*pods/means.Weight
}

// compareSpeeds sets each member's penalty for being slower than the fastest quarter. Each speed is first pulled
// towards the mean, as far as chance explains the differences (an empirical Bayes estimate).
func (g *group) compareSpeeds(mean, within, between float64) {
	if between <= 0 {
		for _, m := range g.members {
			m.penalties.speed = 0
		}
		return
	}
	estimate := func(m *member) (log, variance float64) {
		shrinkage := within / (within + between*m.speed.samples())
		return shrinkage*mean + (1-shrinkage)*m.speed.log.Or(mean), shrinkage * between
	}
	logs := make([]float64, len(g.members))
	for i, m := range g.members {
		logs[i], _ = estimate(m)
	}
	slices.Sort(logs)
	for _, m := range g.members {
		log, variance := estimate(m)
		tolerance := math.Sqrt(speedTolerance*speedTolerance + speedSigmas*speedSigmas*variance)
		gap := max(log-logs[len(logs)/4], tolerance)
		m.penalties.speed = clamp(speedGain*(gap-tolerance*tolerance/gap), 0, maxSpeedPenalty)
	}
}
