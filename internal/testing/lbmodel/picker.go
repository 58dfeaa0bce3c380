// Package lbmodel has models of other load balancers, as baselines for simulations and benchmarks.
package lbmodel

import (
	"math/rand/v2"
	"time"
)

// Picker is one client's load balancer. Pods are small non-negative numbers. A Picker has no clock, so times count from
// its creation. It is not safe for concurrent use.
type Picker interface {
	// Add adds a pod without a history. It replaces any pod with the same number, whose calls must then not be finished.
	Add(now time.Duration, pod int)
	// Remove stops picking a pod. Its calls may still be finished.
	Remove(pod int)
	// Pick returns the pod for a call, and panics if there are no pods. While no pod is ejected, it does not allocate
	// and takes constant time, apart from a sweep of outlier detection every ten seconds.
	Pick(now time.Duration) int
	// Finish records the result of a call.
	Finish(now time.Duration, pod int, latency time.Duration, ok bool)
}

// Model returns a picker for the pods 0 to pods-1.
type Model func(pods int, random *rand.Rand) Picker

func withPods(p Picker, pods int) Picker {
	for pod := range pods {
		p.Add(0, pod)
	}
	return p
}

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
