package balance

// A pod gets no calls if overdueSamples of its samples are missing.
const overdueSamples = 6

// picks counts a member's calls, in samples.
type picks struct {
	actual, errors, timeouts float64
	expected                 float64 // from its weight
	oneError                 float64 // what the last error added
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
	}
}

func (p *picks) fade(factor float64) {
	p.actual *= factor
	p.errors *= factor
	p.timeouts *= factor
	p.expected *= factor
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
	}
}
