package balance

import "time"

// If all pods are overloaded, every queue is about as long as the deadline, and pods waste time on calls that expire
// while they are served. Comparing five pods keeps all queues equally full, so that more calls expire than with two
// choices: 36% instead of 33% at 120% load. Sidecars therefore compare only two pods while most pods miss deadlines.

const (
	// A pod is overloaded if at least minTimeouts of its calls in the last timeoutAge timed out, and they are at least
	// minTimeoutShare of those calls.
	minTimeouts, minTimeoutShare, timeoutAge = 2, 0.05, 5 * time.Second
	// overloadTime is how long a pool still counts as overloaded. It is long because each change makes the sidecars
	// reconnect.
	overloadTime = 5 * time.Minute
)

// checkOverload sets p.overloaded while two thirds of the first priority's pods are overloaded, and clears it after
// overloadTime.
func (p *pool) checkOverload(now time.Time) {
	was := p.overloaded != nil
	if p.hasNewTimeout && len(p.priorities) > 0 {
		var overloaded []*member
		for _, m := range p.priorities[0] {
			if m.isOverloaded(now) {
				overloaded = append(overloaded, m)
			}
		}
		if len(overloaded) > 1 && 3*len(overloaded) >= 2*len(p.priorities[0]) {
			p.overloaded, p.overloadedAt = overloaded[0], now
		}
	}
	if p.hasNewTimeout = false; now.Sub(p.overloadedAt) > overloadTime {
		p.overloaded = nil
	}
	p.changed = p.changed || was != (p.overloaded != nil)
}

func (m *member) isOverloaded(now time.Time) bool {
	var t tally
	for _, s := range m.samples {
		if s.end >= momentOf(now)-moment(timeoutAge) && s.outcome != Failed {
			t.add(s, 0)
		}
	}
	return t.timedOut >= minTimeouts && t.badShare() >= minTimeoutShare
}
