package lbmodel

import (
	"math/rand/v2"
	"time"
)

// RoundRobin picks the pods in turn, starting with a random pod.
func RoundRobin(pods int, random *rand.Rand) Picker {
	return withPods(&roundRobin{last: random.IntN(max(pods, 1))}, pods)
}

type roundRobin struct {
	podSet[struct{}]
	last int // an index of the members
}

func (m *roundRobin) Pick(time.Duration) int {
	m.last = (m.last + 1) % len(m.members)
	return m.members[m.last]
}

func (*roundRobin) Finish(time.Duration, int, time.Duration, bool) {}
