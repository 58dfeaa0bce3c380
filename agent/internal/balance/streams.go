package balance

import "math"

// Least request counts an idle stream like a call in flight. If some pods hold many streams, a pod without any wins
// every comparison that it takes part in, and gets up to five times its share of the unary calls. Open streams are not
// reported, so the agent looks for that effect: a pod that gets far more calls without being faster. Sidecars then
// compare only two pods, which limits any pod to twice its share.

const (
	// crowdedFactor is the multiple of its share of calls, and of its peers' concurrency, beyond which a pod is crowded.
	crowdedFactor = 2
	// A crowded pod has at least minCrowded samples, and crowdedSigmas standard deviations more than a pod that gets
	// usualFactor times its share.
	minCrowded, crowdedSigmas, usualFactor = 12, 5, 1.3
	// loadSamples is the average number of samples per pod after which the counts start again.
	loadSamples = 50
)

// load counts a member's successful unary calls.
type load struct {
	samples float64
	seconds float64 // their total duration, which is proportional to their concurrency
}

func (l *load) add(s sample) {
	l.samples++
	l.seconds += s.duration.Seconds()
}

func (p *pool) resetLoad() {
	for _, m := range p.byAddr {
		m.load = load{}
	}
}

// checkLoad sets p.crowded if a pod of the first priority is crowded. That lasts as long as the pool, because each
// change makes the sidecars reconnect.
func (p *pool) checkLoad() {
	if p.crowded != nil || len(p.priorities) == 0 {
		return
	}
	var all load
	var busiest *member
	pods := 0.0
	for _, m := range p.priorities[0] {
		if m.demotion != nil {
			continue
		}
		pods, all.samples, all.seconds = pods+1, all.samples+m.load.samples, all.seconds+m.load.seconds
		if busiest == nil || m.load.samples > busiest.load.samples {
			busiest = m
		}
	}
	if pods <= crowdedFactor {
		return
	}
	own, share := busiest.load, all.samples/pods
	usual := usualFactor * share
	switch {
	case own.samples > max(crowdedFactor*share, usual+crowdedSigmas*math.Sqrt(usual), minCrowded) &&
		own.seconds > crowdedFactor*(all.seconds-own.seconds)/(pods-1):
		p.crowded, p.changed = busiest, true
	case share > loadSamples:
		p.resetLoad()
	}
}
