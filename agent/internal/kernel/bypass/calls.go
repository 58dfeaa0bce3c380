package bypass

import "time"

const (
	// Calls keep starting on a connection once minCalls have started, in minPeriods periods that are at least periodGap
	// apart. A program that only connects, logs in and downloads makes its calls in one period.
	minCalls, minPeriods = 5, 3
	periodGap            = time.Second
	// longResponse is how long a response must keep arriving to count as a download or an active stream.
	longResponse = time.Second
	// A client pauses regularly once it has made minPauses pauses, at most maxCallsPerPause calls apart.
	minPauses, maxCallsPerPause = 3, 16
)

// callStreak follows the calls on a connection since its last long response. Only new calls can be load-balanced, so a
// reset gains nothing unless they keep starting.
type callStreak struct {
	before  uint64    // [Connection.Calls] at the start of the streak
	periods int       // in which calls started
	counted time.Time // the call that started the last period
}

// observe updates the streak, and reports whether calls keep starting.
func (s *callStreak) observe(c *Connection) bool {
	if c.hasLongResponse() {
		*s = callStreak{before: c.Calls, counted: c.Called}
		return false
	}
	if c.Called.Sub(s.counted) >= periodGap {
		s.periods++
		s.counted = c.Called
	}
	isInLongCall := c.Sent.After(c.Received) && time.Since(c.Called) > maxWait
	return s.periods >= minPeriods && c.Calls >= s.before+minCalls && !isInLongCall
}

// pauseStreak follows the short pauses on a connection. A busy client is also quiet while it is throttled or collects
// garbage, but then calls again before it notices a reset, and loses those calls.
type pauseStreak struct {
	pauses int
	calls  uint64    // [Connection.Calls] at the last pause
	seen   time.Time // when that was
}

// observe updates the streak.
func (s *pauseStreak) observe(c *Connection) {
	if c.Calls > s.calls+maxCallsPerPause {
		s.pauses = 0
	}
	isNewPause := c.Calls != s.calls && c.isQuiet(shortSilence)
	if isNewPause {
		*s = pauseStreak{pauses: s.pauses + 1, calls: c.Calls, seen: time.Now()}
	}
}

func (s *pauseStreak) isRegular() bool { return s.pauses >= minPauses }

// expectsPause reports whether another pause may follow soon.
func (s *pauseStreak) expectsPause() bool { return s.pauses > 0 && time.Since(s.seen) < maxWait }

// hasLongResponse reports whether data has kept arriving since the last call started.
func (c *Connection) hasLongResponse() bool {
	return !c.Answered.IsZero() && c.Received.Sub(c.Answered) > longResponse
}

// isQuiet reports whether no call is in flight, and the server sent the last data at least a silence ago.
func (c *Connection) isQuiet(silence time.Duration) bool {
	if time.Since(c.CountedSince) < maxWait { // earlier calls may still be in flight
		silence = longSilence
	}
	return c.OpenCalls <= 0 && !c.Sent.After(c.Received) && time.Since(c.Received) >= silence
}
