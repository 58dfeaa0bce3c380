package balance

import (
	"slices"
	"time"
)

const (
	// maxSamples is the number of calls that a member keeps.
	maxSamples = 32
	// An outlier has at least minBad bad calls, which a pod like its peers would have with a probability below maxChance.
	minBad, maxChance = 3, 1e-5
	// An outlier also fails minFailedShare of its calls, or minBadShare of its calls are bad in any way.
	minFailedShare, minBadShare = 0.1, 0.5
	// minOutlierTime is how long an outlier's bad calls must continue, so that a garbage collection does not demote it.
	minOutlierTime = time.Second
	// earlierAge is the minimum time between updates of member.earlier.
	earlierAge = 10 * time.Second
)

// windows are the numbers of a member's latest calls that are compared. A short window reacts quickly to a total
// failure, and a long one can detect a partial failure.
var windows = [...]int{3, 4, 6, 8, 12, 16, maxSamples}

// judge demotes a member with new calls if it has been an outlier for long enough, and reports whether it did.
func (p *pool) judge(m *member, now time.Time) bool {
	var c comparison
	isOutlier := false
	if m.hasNewSuspicion {
		c, isOutlier = p.findOutlier(m, now)
	}
	if !isOutlier {
		p.keepEarlier(m)
	}
	if isOutlier && !m.isOutlier {
		m.outlierSince = c.firstBad
	}
	if m.isOutlier = isOutlier; !isOutlier || c.lastBad-m.outlierSince < moment(minOutlierTime) || !p.mayDemote(m) {
		return false
	}
	p.demote(m, &c, now)
	return true
}

// findOutlier returns a comparison that shows the member to be much worse than its peers, if there is one.
func (p *pool) findOutlier(m *member, now time.Time) (comparison, bool) {
	var peers []*member
	for _, n := range windows {
		own := m.samples[max(len(m.samples)-n, 0):]
		if countSuspicious(own) < max(minBad, n/4) {
			continue
		}
		if peers == nil {
			peers = p.healthyPeers(m)
		}
		// Only calls from the same period count, so that no pod stands out when all of them degrade together.
		others := samplesSince(peers, min(own[0].end, momentOf(now)-moment(minOutlierTime)))
		if len(others) == 0 && p.isAlone(m) {
			others = [][]sample{m.reference()}
		}
		c := compare(own, others, true)
		if c.pod.bad() >= minBad && c.chance() < maxChance &&
			(c.pod.failedWeight >= minFailedShare*c.pod.weight || c.pod.badShare() >= minBadShare) {
			return c, true
		}
	}
	return comparison{}, false
}

func countSuspicious(samples []sample) (n int) {
	for _, s := range samples {
		if s.suspicious {
			n++
		}
	}
	return n
}

// keepEarlier saves the calls of the only member of a priority while they are unremarkable.
func (p *pool) keepEarlier(m *member) {
	if !p.isAlone(m) {
		m.earlier = nil
	} else if n := len(m.earlier); n < maxSamples || m.samples[0].end-m.earlier[n-1].end > moment(earlierAge) {
		m.earlier = slices.Clone(m.samples)
	}
}

// reference returns the calls to compare the only member of a priority with. Its peers get no calls, so these are its
// own earlier calls. Without any, it is assumed that its peers would not fail.
func (m *member) reference() []sample {
	if len(m.earlier) > 0 {
		return m.earlier
	}
	assumed := slices.Clone(m.samples)
	for i := range assumed {
		assumed[i].outcome = untimed
	}
	return assumed
}
