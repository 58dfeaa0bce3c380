package balance

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

// A pool has pauses once minPauses were seen within about pauseSeconds, and they explain pauseShare of its slow calls.
const minPauses, pauseSeconds, pauseShare = 3, 30.0, 0.1

// pauses detects pods that stop in turn, as with garbage collection. Calls that began at different times then end together.
type pauses struct {
	seen   fading.Mean // of the slow calls
	last   *member
	lastAt time.Time
}

func (p *pauses) add(m *member, s *sample, c comparison) {
	if c.relative < 4 || s.duration.Seconds() < 3*schedulingDelay || s.outcome != Succeeded || s.isStream || m.isDemoted() {
		return
	}
	apart := s.end.Sub(m.lastSlow.end).Abs()
	isPause := apart < s.duration/10 && (s.duration-m.lastSlow.duration).Abs() > 3*apart
	m.lastSlow = span{s.end, s.duration}
	switch {
	case m != p.last && s.end.Sub(p.lastAt).Abs() < s.duration/10: // the caller's node has stalled
		p.seen.Sum, p.last = max(p.seen.Sum-1, 0), m
	case m != p.last && isPause:
		p.seen.Count(true, 1)
		p.last, p.lastAt = m, s.end
	case !isPause:
		p.seen.Count(false, 1)
	}
}

func (p *pauses) arePresent() bool { return p.seen.Sum > minPauses && p.seen.Or(0) > pauseShare }
