package sampling

import (
	"math"
	"time"
)

const (
	// A sidecar reports all of its slowest calls: slowShare of them, but at most slowAllowance of its allowance.
	slowShare     = 0.015
	slowAllowance = 0.25
	// Below minSlowShare, samples cannot locate the threshold, and a slowdown would exceed the allowance too far.
	minSlowShare = 0.002
	// Durations are counted in buckets of a quarter octave, from a millisecond to about a minute.
	bucketsPerOctave, durationBuckets = 4, 64
	// durationFading is what remains of the counts after each measurement of the call rate.
	durationFading = 0.5
)

// durations is a histogram of a sidecar's successful calls, from which its threshold for slow calls follows.
type durations [durationBuckets]float64

func bucketOf(d time.Duration) int {
	return min(int(bucketsPerOctave*math.Log2(max(d.Seconds()*1000, 1))), durationBuckets-1)
}

func (h *durations) add(d time.Duration, calls float64) { h[bucketOf(d)] += calls }

func (h *durations) fade() {
	for i := range h {
		h[i] *= durationFading
	}
}

// exceededBy returns a duration in whole milliseconds that at most the given share of the calls reach, or 0 if there is
// none.
func (h *durations) exceededBy(share float64) time.Duration {
	left := 0.0
	for _, calls := range h {
		left += share * calls
	}
	for i := len(h) - 1; i >= 0; i-- {
		if left -= h[i]; left < 0 {
			if i == len(h)-1 {
				break
			}
			return time.Duration(math.Ceil(math.Exp2(float64(i+1)/bucketsPerOctave))) * time.Millisecond
		}
	}
	return 0
}

// threshold returns the duration from which a sidecar should report all calls, or 0 for none. It keeps the current
// threshold if that is about right, because each change is an xDS update.
func (h *durations) threshold(current time.Duration, rate, allowance float64) time.Duration {
	share := min(slowShare, slowAllowance*allowance/rate)
	if share < minSlowShare || allowance < 2*messageRate { // a slow call takes a message of its own
		return 0
	}
	best := h.exceededBy(share)
	if current >= h.exceededBy(2*share) && current <= best*3/2 && current > 0 {
		return current
	}
	return best
}
