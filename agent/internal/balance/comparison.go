package balance

import (
	"math"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// A call is slow if it takes slowFactor times as long as the peers' median for its method, and at least minSlowdown
	// longer. A pod that slow contributes little capacity, so its demotion cannot overload the others. Smaller
	// differences are left to least request.
	slowFactor, minSlowdown = 4, 5 * time.Millisecond
	// minDurations is the number of peers' calls that a method's median needs.
	minDurations = 3
)

// slowLimit returns the duration beyond which a call is slow, given the median.
func slowLimit(median time.Duration) time.Duration { return max(median*slowFactor, median+minSlowdown) }

// tally counts calls. A call is bad if it failed, timed out or was slow.
type tally struct {
	calls, failed, timedOut, slow int
	// The same calls with their weights, because failures are more likely to be reported than successes.
	weight, failedWeight, badWeight float64
}

// add counts a call, and reports whether it is bad. limit is 0 if durations cannot be judged.
func (t *tally) add(s sample, limit time.Duration) (bad bool) {
	switch {
	case s.outcome == Failed:
		t.failed++
		t.failedWeight += float64(s.weight)
	case s.outcome == TimedOut:
		t.timedOut++
	case s.outcome != untimed && limit > 0 && s.duration > limit:
		t.slow++
	case s.outcome == Canceled:
		return false // its duration is unknown
	default:
		t.calls++
		t.weight += float64(s.weight)
		return false
	}
	t.calls++
	t.weight += float64(s.weight)
	t.badWeight += float64(s.weight)
	return true
}

func (t *tally) bad() int { return t.failed + t.timedOut + t.slow }

// badShare estimates the fraction of all calls that are bad.
func (t *tally) badShare() float64 {
	if t.weight == 0 {
		return 0
	}
	return t.badWeight / t.weight
}

// comparison compares a pod's calls with its peers' calls to the same methods.
type comparison struct {
	pod, peers tally
	// The ends of the pod's first and last bad call.
	firstBad, lastBad moment
	// expected is the fraction of the pod's samples that would be bad if it behaved like its peers, and expectedShare is
	// that fraction of its calls. peerSamples is the number of samples whose precision expected has.
	expected, expectedShare, peerSamples float64
	podDurations, peerDurations          []time.Duration
}

// method holds the calls of one method during a comparison.
type method struct {
	durations     []time.Duration // of the peers
	median, limit time.Duration   // 0 if there are too few durations
	pod, peers    tally
}

// compare compares a pod's calls with the calls of each peer. If strict is set, it ignores methods that no peer has
// served.
func compare(pod []sample, peers [][]sample, strict bool) comparison {
	var c comparison
	methods := map[uint32]*method{}
	for _, s := range pod {
		if methods[s.method] == nil {
			methods[s.method] = &method{}
		}
	}
	for _, samples := range peers {
		for _, s := range samples {
			if m := methods[s.method]; m != nil && s.outcome == Succeeded {
				m.durations = append(m.durations, s.duration)
			}
		}
	}
	for _, m := range methods {
		if len(m.durations) >= minDurations {
			m.median = median(m.durations)
		}
		c.peerDurations = append(c.peerDurations, m.durations...)
	}
	factor := time.Duration(1)
	if areUnequal(peers, methods) {
		factor = 2
	}
	for _, m := range methods {
		if m.median > 0 {
			m.limit = factor * slowLimit(m.median)
		}
	}
	for _, samples := range withoutOutliers(peers, methods) {
		for _, s := range samples {
			if m := methods[s.method]; m != nil {
				m.peers.add(s, m.limit)
				c.peers.add(s, m.limit)
			}
		}
	}
	for _, s := range pod {
		if m := methods[s.method]; m.peers.calls > 0 || !strict {
			c.addPodCall(s, m)
		}
	}
	c.expect(methods)
	return c
}

func (c *comparison) addPodCall(s sample, m *method) {
	m.pod.add(s, m.limit)
	if c.pod.add(s, m.limit) {
		if c.lastBad = s.end; c.pod.bad() == 1 {
			c.firstBad = s.end
		}
	}
	if s.outcome != untimed {
		c.podDurations = append(c.podDurations, s.duration)
	}
}

// expect weights the peers' results by the pod's mix of methods.
func (c *comparison) expect(methods map[uint32]*method) {
	variance := 0.0
	for _, m := range methods {
		if m.pod.calls == 0 || m.peers.calls == 0 {
			continue
		}
		part := float64(m.pod.calls) / float64(c.pod.calls)
		c.expected += part * float64(m.peers.bad()) / float64(m.peers.calls)
		c.expectedShare += m.pod.weight / c.pod.weight * m.peers.badShare()
		variance += part * part / float64(m.peers.calls)
	}
	if variance > 0 {
		c.peerSamples = 1 / variance
	}
}

// areUnequal reports whether a third of the peers are clearly slower than the median, as with two kinds of nodes. Under
// load, queues then make any of the slower pods look like an outlier now and then.
func areUnequal(peers [][]sample, methods map[uint32]*method) bool {
	slower := 0
	for _, samples := range peers {
		votes := 0
		for _, s := range samples {
			switch m := methods[s.method]; {
			case m == nil || m.median == 0 || s.outcome != Succeeded:
			case s.duration > m.median*3/2:
				votes++
			default:
				votes--
			}
		}
		if votes > 0 {
			slower++
		}
	}
	return slower*3 >= len(peers)
}

// withoutOutliers drops the peers whose calls are mostly bad, so that several bad pods do not excuse each other. If
// half of the peers are like that, it is the norm, and none is dropped.
func withoutOutliers(peers [][]sample, methods map[uint32]*method) [][]sample {
	var good [][]sample
	outliers := 0
	for _, samples := range peers {
		var t tally
		for _, s := range samples {
			if m := methods[s.method]; m != nil {
				t.add(s, m.limit)
			}
		}
		switch {
		case t.calls == 0:
		case t.bad() >= 2 && t.badShare() > 2.0/3:
			outliers++
		default:
			good = append(good, samples)
		}
	}
	if outliers >= len(good) {
		return peers
	}
	return good
}

// chance returns the probability that a pod which behaves like its peers has this many bad calls: the hypergeometric
// term of Fisher's exact test, which dominates the tail when it is small.
func (c *comparison) chance() float64 {
	calls, bad := float64(c.pod.calls), float64(c.pod.bad())
	if bad <= c.expected*calls {
		return 1
	}
	peersBad := c.expected * c.peerSamples
	return math.Exp(logChoose(calls, bad) + logChoose(c.peerSamples, peersBad) - logChoose(calls+c.peerSamples, bad+peersBad))
}

func logChoose(n, k float64) float64 {
	logFactorial := func(x float64) float64 {
		y, _ := math.Lgamma(x + 1)
		return y
	}
	return logFactorial(n) - logFactorial(k) - logFactorial(n-k)
}

// evidence returns the reason for a demotion, and the calls of the pod and of its peers.
func (c *comparison) evidence() (reason string, pod, peers callstats.Evidence) {
	summarize := func(t tally, durations []time.Duration) callstats.Evidence {
		return callstats.Evidence{Calls: t.calls, Failed: t.failed + t.timedOut, Slow: t.slow, MedianSeconds: median(durations).Seconds()}
	}
	pod, peers = summarize(c.pod, c.podDurations), summarize(c.peers, c.peerDurations)
	if pod.Slow > pod.Failed {
		return callstats.DemotedSlow, pod, peers
	}
	return callstats.DemotedFailing, pod, peers
}

// median sorts the durations and returns their median, or 0 if there are none.
func median(durations []time.Duration) time.Duration {
	if len(durations) == 0 {
		return 0
	}
	slices.Sort(durations)
	return durations[len(durations)/2]
}
