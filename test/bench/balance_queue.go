package main

import (
	"math/rand/v2"
	"slices"
	"time"
)

// zoneDelay is the additional round-trip time to another zone.
const zoneDelay = time.Millisecond

// behavior describes how a pod serves Get and List.
type behavior struct {
	work        time.Duration // for a call of size 1
	slowList    bool
	slow, fails float64 // the shares of the calls that are slow, and that fail immediately
	workers     int     // calls queue for this many workers; 0 means unlimited
	// The pod stops for pause in every period.
	pause, period, phase time.Duration
	// After its work, a call waits for a dependency for wait plus a random part of jitter, without occupying a worker.
	wait, jitter time.Duration
}

// behaviorAt returns the behavior of a pod at a time since the start of the trial.
func (s *scenario) behaviorAt(pod int, now time.Duration) behavior {
	b, age := behavior{work: s.work, workers: s.workers}, now-s.faultStart
	if s.fault == nil || age < 0 || s.healsAfter > 0 && age >= s.healsAfter {
		return b
	}
	if s.movesEvery > 0 {
		pod = (pod + s.pods - int(age/s.movesEvery)%s.pods) % s.pods
	}
	s.fault(pod, &b)
	return b
}

// podQueue decides when and how a pod responds. It has no clock, so that a pod has the same capacity in real and in
// virtual time. Times count from the start of the trial.
type podQueue struct {
	scenario *scenario
	index    int
	random   *rand.Rand
	freeAt   []time.Duration // by worker
	arrivals []time.Duration
}

// serve returns when the pod responds to a call, and whether it succeeds. Calls must arrive in order. The response may
// be later than the deadline, at which the pod abandons the call unless it keeps expired work.
func (q *podQueue) serve(c call, deadline time.Duration) (done time.Duration, ok bool) {
	q.arrivals = append(q.arrivals, c.at)
	b := q.scenario.behaviorAt(q.index, c.at)
	if q.random.Float64() < b.fails {
		return c.at, false
	}
	if c.size == 0 {
		c.size = 0.5 + q.random.Float64()
	}
	work := time.Duration(float64(b.work) * c.size)
	if b.slowList && c.method == listMethod || q.random.Float64() < b.slow {
		work *= slowdown
	}
	begin := c.at
	if q.scenario.isRemote(q.index) {
		begin += zoneDelay
	}
	if b.pause > 0 {
		begin += max(0, b.pause-(begin+b.phase)%b.period)
	}
	if b.jitter > 0 {
		b.wait += time.Duration(q.random.Int64N(int64(b.jitter)))
	}
	if b.workers == 0 {
		return begin + work + b.wait, true
	}
	if len(q.freeAt) != b.workers {
		q.freeAt = make([]time.Duration, b.workers)
	}
	free := &q.freeAt[slices.Index(q.freeAt, slices.Min(q.freeAt))]
	done = max(begin, *free) + work
	if q.scenario.keepExpired {
		*free = done
	} else {
		*free = max(*free, min(done, deadline))
	}
	return done + b.wait, true
}

// arrivalsSince returns the times of the calls since start, relative to start and in ascending order.
func (q *podQueue) arrivalsSince(start time.Duration) (times []time.Duration) {
	first, _ := slices.BinarySearch(q.arrivals, start)
	for _, at := range q.arrivals[first:] {
		times = append(times, at-start)
	}
	return times
}
