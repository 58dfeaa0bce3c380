package balance

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// sample is a reported call to a member.
type sample struct {
	end        time.Time
	duration   time.Duration
	outcome    Outcome
	verdict    callstats.Verdict
	status     uint16
	isStream   bool
	isEstimate bool // the mean of many calls; see [progress]
	sampling.Weight
}

// Streams have further outcomes.
const (
	// untimed is a stream that has neither a failure nor a meaningful time to its first response.
	untimed = Shed + 1 + iota
	// expired is a stream that has reached its deadline; see [sample.settleExpiry].
	expired
)

// maxTimedStream is the duration from which a stream's first response is too old to compare, or has waited for an event.
const maxTimedStream = 30 * time.Second

func newSample(c *Call, weight sampling.Weight, now time.Time) sample {
	return sample{
		end:      now.Add(-min(max(now.Sub(c.End), 0), sampling.MaxDelay)),
		duration: max(c.Duration, 0),
		outcome:  c.Outcome,
		verdict:  c.Verdict,
		status:   c.Status,
		Weight:   weight,
	}
}

// setStream marks the call as a stream, whose latency is the time to its first response. Unless a descriptor says that
// the method streams, a late response may have waited for a slow upload.
func (s *sample) setStream(firstResponse time.Duration, isDescribed bool) {
	switch s.isStream = true; {
	case s.outcome == TimedOut:
		s.outcome = expired
	case s.outcome != Succeeded && s.outcome != Canceled:
	case s.duration > maxTimedStream || !isDescribed && (firstResponse <= 0 || firstResponse > s.duration/2):
		s.outcome = untimed
	case firstResponse > 0:
		s.outcome, s.duration = Succeeded, firstResponse
	}
}

// settleExpiry counts an expired stream as a failure, unless the method's streams end like that at the other pods too.
func (s *sample) settleExpiry(c *comparison) {
	if s.outcome != expired {
		return
	}
	if s.outcome = Failed; c.chance[failing] == 0 || c.chance[failing] > maxAffected {
		s.outcome, *c = untimed, comparison{}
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
