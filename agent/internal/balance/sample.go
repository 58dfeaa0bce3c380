package balance

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/sampling"
)

// sample is a reported call to a member.
type sample struct {
	end      time.Time
	duration time.Duration
	outcome  Outcome
	status   uint16
	sampling.Weight
}

// untimed is the outcome of a stream that ended without a failure. Its duration says nothing about the pod.
const untimed = Shed + 1

func newSample(c *Call, weight sampling.Weight, now time.Time) sample {
	return sample{
		end:      now.Add(-min(max(now.Sub(c.End), 0), sampling.MaxDelay)),
		duration: max(c.Duration, 0),
		outcome:  c.Outcome,
		status:   c.Status,
		Weight:   weight,
	}
}

// setStream marks the call as a stream. Streams routinely end by a deadline or a cancellation.
func (s *sample) setStream() {
	if s.outcome == Succeeded || s.outcome == TimedOut || s.outcome == Canceled {
		s.outcome = untimed
	}
}

func (o Outcome) isFailure() bool { return o == Failed || o == TimedOut }

func clamp(x, low, high float64) float64 { return min(max(x, low), high) }

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
