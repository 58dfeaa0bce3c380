package balance

import (
	"math"

	"github.com/fingerpost/fingerpost/agent/internal/fading"
)

// Sidecars count idle streams as active requests, so pods with fewer streams attract calls. Open streams are
// reported late and not by pod, but their effect shows in the shares.
const (
	// Shares are distorted if a pod's calls differ from its weight by a log ratio of maxDistortion, and by
	// distortionSigmas standard deviations more than its speed explains.
	maxDistortion    = 0.2
	distortionSigmas = 3.0
	// A pod that hangs is starved too, and rightly so. A pod with streams still completes minCompleted calls.
	minCompleted = 2
	// A pod gets no calls if overdueSamples of its samples are missing.
	overdueSamples = 6
)

// picks counts a member's calls, in samples.
type picks struct {
	actual, errors, timeouts float64
	expected                 float64 // from its weight
	full                     float64 // expected with a full weight
	oneError                 float64 // what the last error added
	// sinceStarved is the number of calls that have succeeded since the member became starved.
	sinceStarved int
	// overdue is the samples that were expected since the last one. restarts counts the restarts of the schedule since then.
	overdue  float64
	restarts int
	hasNew   bool // samples since the last review
}

func (p *picks) add(s *sample) {
	p.overdue, p.restarts, p.hasNew = 0, 0, true
	if p.actual += s.Samples(); s.outcome.isFailure() || s.outcome == Rejected {
		p.errors, p.oneError = p.errors+s.Samples(), s.Samples()
		p.timeouts += s.Samples() * oneIf(s.outcome == TimedOut)
	} else if s.outcome == Succeeded {
		p.sinceStarved++
	}
}

func (p *picks) fade(factor float64) {
	p.actual *= factor
	p.errors *= factor
	p.timeouts *= factor
	p.expected *= factor
	p.full *= factor
}

// errorShare estimates the share of calls that failed or were rejected, apart from one that any pod can have.
func (p *picks) errorShare() float64 {
	if p.errors <= p.oneError {
		return 0
	}
	return (p.errors - p.oneError) / (max(p.actual, p.expected) + p.oneError)
}

// expectPicks divides samples between the members by their published weights.
func (g *group) expectPicks(samples float64) {
	total := 0.0
	for _, m := range g.members {
		total += m.published
	}
	for _, m := range g.members {
		m.picks.expected += samples * m.published / total
		m.picks.overdue += samples * m.published / total * oneIf(!m.picks.hasNew)
		m.picks.hasNew = false
		m.picks.full += samples / total
	}
}

// distortion reports whether a member gets far fewer calls than its weight and its speed explain, and whether a few
// members get far more.
func (g *group) distortion() (isStarved, isCrowded bool) {
	// The bias also evens out different weights, so only members with about the full weight set the standard.
	isFull := func(m *member) bool { return m.trust > 0.5 && m.published > 0.7 }
	var ratio, speeds fading.Mean
	for _, m := range g.members {
		if isFull(m) {
			ratio, speeds = ratio.Plus(fading.Mean{Sum: m.picks.actual, Weight: m.picks.expected}, 1), speeds.Plus(m.speed.log, 1)
		}
	}
	// The square root of a count has a standard deviation of 1/2.
	exceeds := func(a, b, explained float64) bool {
		a, b = math.Sqrt(a)-distortionSigmas/2, math.Sqrt(b)
		return a > b && a > b*math.Exp(maxDistortion/2+max(explained, 0))
	}
	favored := 0
	for _, m := range g.members {
		p, faster := &m.picks, speeds.Or(0)-m.speed.log.Or(speeds.Or(0))
		if math.Sqrt(p.actual) > math.Sqrt(p.expected)+0.5 {
			favored++
		}
		isCrowded = isCrowded || exceeds(p.actual-p.errors, p.full, faster)
		if !isFull(m) || !exceeds(p.expected*ratio.Or(1), p.actual, -faster) {
			p.sinceStarved = 0
		}
		isStarved = isStarved || p.sinceStarved >= minCompleted && !m.isWarmingUp()
	}
	// If many pods are favored, the others may hang.
	return isStarved, isCrowded && 3*favored <= len(g.members)
}
