package balance

import "time"

// A report at the floor scores a point, and one above it loses missPenalty. A pod has streams from floorScore. A pod
// that hangs stays at a floor too, so up to maxUnconfirmed reports without a success count only with the next success.
const floorScore, missPenalty, maxUnconfirmed = 15.0, 0.25, 3.0

// idleStreams finds a proxyless client's idle streams at a pod, which its reports only count as in progress. Streams are
// a floor to which that number keeps returning, whereas concurrent calls rarely reach their minimum. It follows one client
// at a time.
type idleStreams struct {
	of                 *client
	floor              uint32
	score, unconfirmed float64
}

func (s *idleStreams) add(from *client, l *Load) {
	switch {
	case l.IsRoundRobin:
	case l.OK == 0:
		if s.of == from && l.InProgress == s.floor {
			s.unconfirmed = min(s.unconfirmed+1, maxUnconfirmed)
		}
	case s.score <= 0 || s.floor == 0 || from.seenAt.Sub(s.of.seenAt) > streamsTime:
		*s = idleStreams{of: from, floor: l.InProgress, score: 1}
	case s.of != from:
	case l.InProgress < s.floor:
		*s = idleStreams{of: from, floor: l.InProgress, score: 1}
	case l.InProgress == s.floor:
		s.score, s.unconfirmed = min(s.score+1+s.unconfirmed, floorScore), 0
	default:
		s.score -= missPenalty
	}
}

func (s *idleStreams) areOpen() bool { return s.score == floorScore }

// avoidsLeastRequest reports whether streams would steer the clients' calls. That lasts for biasTime, because round robin
// can hide them. Between pods of different speeds, least request beats weights even beside streams.
func (x *proxylessPool) avoidsLeastRequest(now time.Time) bool {
	isNeeded := x.isUneven && x.keepsLeastRequest
	return now.Sub(x.streamsAt) < biasTime && !isNeeded
}
