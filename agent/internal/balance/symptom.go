package balance

import "github.com/fingerpost/fingerpost/internal/callstats"

// symptom is a way in which a pod can be worse than its peers. Each has its own evidence, so that a method that often
// returns NOT_FOUND does not hide a slow pod.
type symptom int

const (
	slow symptom = iota
	failing
	rejecting
	notOK    // failing or rejecting, which load reports do not tell apart
	symptoms // their number
)

func (s symptom) reason() string {
	return [...]string{callstats.WeightSlow, callstats.WeightFailing, callstats.WeightRejecting, callstats.WeightFailing}[s]
}

// demotionReason returns the reason in demotions and findings, which do not tell rejections from failures.
func (s symptom) demotionReason() string {
	if s == slow {
		return callstats.DemotedSlow
	}
	return callstats.DemotedFailing
}

const (
	// A call counts as slow if less than slowChance of the peers' calls take as long.
	slowChance = 0.02
	// slowScale normalizes the likelihood ratio of durations, so that its mean is about 1 for a healthy pod.
	slowScale = 0.25
	// minRejections is the share of calls that any pod may reject. Callers do make mistakes, often several in a row.
	minRejections = 0.01
)

// observation is what one call says about one symptom.
type observation struct {
	// ratio is how much more likely the call is if a fault has affected it than if the pod is like its peers.
	ratio float64
	isBad bool
	// usual is the share of the peers' calls that are bad.
	usual float64
}

// observe interprets a call, given its [comparison.chance] for the symptom.
func (s symptom) observe(outcome Outcome, chance float64) observation {
	isBad := outcome.isFailure()
	switch s {
	case slow:
		// A fault is as likely to put a call into the peers' slowest tenth as into their slowest hundredth or
		// thousandth, and hardly ever near their median.
		faster := (1 - chance) * (1 - chance)
		return observation{ratio: slowScale * faster * faster / chance, isBad: chance < slowChance, usual: slowChance}
	case rejecting, notOK:
		isBad, chance = outcome == Rejected, max(chance, minRejections)
	}
	return observation{ratio: oneIf(isBad) / chance, isBad: isBad, usual: chance}
}
