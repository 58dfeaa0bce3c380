package sampling

import "time"

// A measurement ends after rateSamples samples, but takes at least minRateTime and at most maxRateTime. With fewer
// samples, noise would change the sampling percentage all the time. A burst ends it after FlushInterval. A sidecar
// that was idle reports all calls, so its first measurement needs only firstSamples.
const (
	rateSamples, firstSamples = 30, 5
	minRateTime, maxRateTime  = 2 * time.Second, 30 * time.Second
	// FlushInterval is how often a sidecar sends its samples.
	FlushInterval = 500 * time.Millisecond
	// MaxDelay is how long ago a reported call can have ended. Older times are forged, or follow a step of the clock.
	MaxDelay = 2 * time.Second
)

// callRate estimates a sidecar's successful calls per second from its samples.
type callRate struct {
	perSecond float64
	// The current measurement: its samples, the calls that they stand for, and the time during which sampling was on.
	samples, calls float64
	elapsed        time.Duration
}

// advance adds time to the measurement, and ends it if it is complete. expected is the intended samples per second.
func (r *callRate) advance(d time.Duration, expected float64) (hasEnded bool) {
	r.elapsed += d
	isBurst := r.elapsed >= FlushInterval && r.samples > 2*expected*minRateTime.Seconds()
	isEnough := r.samples >= rateSamples || r.perSecond == 0 && r.samples >= firstSamples
	if r.elapsed >= maxRateTime || isEnough && (r.elapsed >= minRateTime || isBurst) {
		*r = callRate{perSecond: r.calls / r.elapsed.Seconds()}
		return true
	}
	return false
}
