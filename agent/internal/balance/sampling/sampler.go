package sampling

import (
	"math"
	"time"
)

// Sampling rates, in successful calls per second. Reporting a call costs the sidecar about a fifth of the CPU time of
// the call itself.
const (
	// A sidecar wants baseRate samples, but at least minShare of its calls, so that a busy destination does not hide a
	// quiet one.
	baseRate, minShare = 25, 0.05
	// probeRate applies while the sidecar calls a pool with a demoted pod, whose few calls should all be seen.
	probeRate = 250
	// watchRate applies while the sidecar calls no pool. It only has to notice when that changes.
	watchRate = 1
)

const (
	// useAge is how long a call to a pool determines the sampling rate, and probeAge is that time for probeRate.
	useAge, probeAge = time.Minute, 5 * time.Second
	// applyDelay is about how long a sidecar takes to apply a new percentage.
	applyDelay = 5 * time.Millisecond
	// maxDebt is how many seconds of its allowance a sidecar may use in advance before its sampling is paused.
	maxDebt  = 5
	maxPause = time.Minute
)

// filter selects the successful calls that a sidecar reports.
type filter struct {
	percent int
	slow    time.Duration // calls that take this long are all reported; 0 means none
}

// Sampler controls the percentage of a sidecar's successful calls that it reports. Envoy supports only whole
// percentages, so sampling is paused part of the time if 1% is too much.
type Sampler struct {
	filter
	previous  filter
	changedAt time.Time
	// duty is the fraction of the last cycle in which sampling was not paused.
	duty     float64
	ranFor   time.Duration // before the last pause
	debt     float64       // samples beyond the allowance at 1%
	resumeAt time.Time

	rate       callRate
	durations  durations
	isMeasured bool    // a measurement of rate and durations has just ended
	allowance  float64 // samples per second
	updatedAt  time.Time
	// The last calls to any pool, and to a pool with a demoted pod.
	usedAt, probedAt time.Time
}

// Report describes why a sidecar reported a call.
type Report struct {
	End   time.Time
	Total time.Duration
	// Sampled is set for a successful call, Tapped while a tap reports all calls, and Hidden for a call's earlier attempt.
	Sampled, Tapped, Hidden bool
	// IsAlwaysLogged is set if the sidecar reports the call regardless of its filter.
	IsAlwaysLogged bool
}

// Weight is what a report stands for.
type Weight struct {
	// Calls is the number of actual calls. Stride is that number for an ordinary, successful call of the same sidecar.
	Calls, Stride float64
	// IsCertain is set if the sidecar reports all calls like this one.
	IsCertain bool
}

// Samples returns the calls in ordinary samples.
func (w Weight) Samples() float64 { return w.Calls / w.Stride }

// Share returns the share of its successful calls that the sidecar reports.
func (s *Sampler) Share() float64 { return float64(s.percent) / 100 }

// Count records a report, which stands for scale reports. It returns false if the call must be ignored.
func (s *Sampler) Count(c Report, scale float64) (out Weight, ok bool) {
	f, duty := s.filter, s.duty
	switch {
	case c.Tapped:
		f, duty = filter{percent: 100}, 1
	case c.End.Before(s.changedAt.Add(applyDelay)):
		f = s.previous
	}
	if f.percent == 0 { // failures without successes would distort the picture
		return out, false
	}
	calls, stride := scale, scale*100/float64(f.percent)
	out.IsCertain = !c.Sampled || c.IsAlwaysLogged || f.percent == 100 || (f.slow > 0 && c.Total >= f.slow)
	if !out.IsCertain {
		calls = stride
	}
	if c.Sampled && !c.Hidden {
		if f.percent == 1 {
			s.debt += scale
		}
		s.rate.samples += scale
		s.rate.calls += calls
		s.durations.add(c.Total, calls)
	}
	out.Calls, out.Stride = calls/duty, stride/duty
	return out, true
}

// NoteUse records a call to a pool.
func (s *Sampler) NoteUse(hasDemotion bool, now time.Time) {
	if s.usedAt = now; hasDemotion {
		s.probedAt = now
	}
}

// measure accounts for the time since the last call.
func (s *Sampler) measure(now time.Time) {
	elapsed := now.Sub(s.updatedAt)
	s.debt, s.updatedAt = max(s.debt-s.allowance*elapsed.Seconds(), 0), now
	if s.isMeasured = s.percent > 0 && s.rate.advance(elapsed, s.allowance); s.isMeasured {
		s.durations.fade()
	}
}

// wanted returns the samples per second that the sidecar should send if the node had no budget. It may exceed the call
// rate.
func (s *Sampler) wanted(now time.Time) float64 {
	switch {
	case now.Sub(s.usedAt) > useAge:
		return watchRate
	case now.Sub(s.probedAt) < probeAge:
		return max(probeRate, minShare*s.rate.perSecond)
	}
	return max(baseRate, minShare*s.rate.perSecond)
}

// adjust sets the filter for an allowance of samples per second, and reports whether it has changed.
func (s *Sampler) adjust(allowance float64, now time.Time) bool {
	s.allowance = allowance
	exact := 100.0
	if s.rate.perSecond > allowance {
		exact = 100 * allowance / s.rate.perSecond
	}
	percent := max(int(math.Round(exact)), 1)
	if exact >= 1 || s.percent > 1 {
		s.debt, s.duty = 0, 1
	}
	age := now.Sub(s.changedAt)
	switch ratio := float64(percent) / float64(s.percent); {
	case now.Before(s.resumeAt):
		return false
	case s.percent == 0:
		if s.debt = 0; exact < 1 && s.ranFor > 0 {
			s.duty = s.ranFor.Seconds() / (s.ranFor + age).Seconds()
		}
	case s.debt > maxDebt*allowance:
		pause := min(time.Duration(s.debt/allowance*float64(time.Second)), maxPause)
		s.ranFor, s.resumeAt, percent = max(age, divideInterval), now.Add(pause), 0
	case ratio > 0.65 && ratio < 1.6: // each change is an xDS update
		percent = s.percent
	}
	next := filter{percent, s.slow}
	if percent == 0 {
		next.slow = 0
	} else if s.isMeasured {
		next.slow = s.durations.threshold(s.slow, s.rate.perSecond, allowance)
	}
	if next == s.filter {
		return false
	}
	s.previous, s.filter, s.changedAt = s.filter, next, now
	return true
}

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
