package balance

import "github.com/fingerpost/fingerpost/agent/internal/fading"

// overtaking detects queues from the order of calls, which a long tail does not blur. Of two calls that end close
// together at a pod, either is equally likely to be much longer. In a queue the later one cannot be, because the other
// call would have overtaken it.
type overtaking struct{ fading.Mean }

func (o *overtaking) add(m *member, s *sample) {
	if s.outcome != Succeeded || s.isStream {
		return
	}
	apart, longer := s.end.Sub(m.last.end), s.duration-m.last.duration
	if m.last = (span{s.end, s.duration}); apart.Abs().Seconds() > jitter && longer.Abs() > apart.Abs() {
		o.Count(apart > 0 == (longer > 0), m.trust)
	}
}

func (o *overtaking) isRare() bool { return o.Weight > 2*minPairs && o.Or(1) < 0.1 }
