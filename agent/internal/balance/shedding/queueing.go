package shedding

import (
	"math"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

const (
	// minConcurrency is the average number of calls in flight above which calls overlap. It allows for measurement errors.
	minConcurrency = 1.5
	// The average covers queueingDeadlines deadlines, and at least queueingSeconds.
	queueingDeadlines, queueingSeconds = 5, 2
)

// queueing tells an overload from a deadline that is too short for idle pods. It affects only what is reported: shedding
// must also work if each node has few of the calls.
type queueing struct {
	// busy is the total duration of the recent calls, and the time in which they ended.
	busy fading.Mean
}

func (q *queueing) add(c *Call) { q.busy.Sum += c.Calls * max(c.Total.Seconds(), 0) }

// update reports after some seconds whether calls can have waited for each other.
func (q *queueing) update(p *pressure, seconds float64) (canQueue bool) {
	q.busy.Weight += seconds
	inFlight := q.busy.Or(0) // by Little's law
	q.busy.Fade(math.Exp(-seconds / max(queueingDeadlines*p.criticalDeadline(), queueingSeconds)))
	return inFlight > minConcurrency && (inFlight > float64(len(p.byPod)) || p.hadQueue || p.hasRisen())
}
