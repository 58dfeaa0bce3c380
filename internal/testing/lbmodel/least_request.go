package lbmodel

import (
	"math"
	"math/rand/v2"
	"time"
)

// Envoy's defaults for outlier detection.
const (
	outlierFailures                 = 5
	outlierInterval, ejectionTime   = 10 * time.Second, 30 * time.Second
	outlierMinPods, outlierMinCalls = 5, 100
	outlierDeviations               = 1.9
)

// LeastRequest models Envoy's least request: the pod with the fewest calls in flight among some random choices.
func LeastRequest(choices int) Model {
	return func(pods int, random *rand.Rand) Picker {
		return withPods(&leastRequest{choices: choices, random: random}, pods)
	}
}

// TunedLeastRequest is [LeastRequest] with Envoy's outlier detection, which may eject any number of pods. It omits the
// longer time of a repeated ejection.
func TunedLeastRequest(choices int) Model {
	return func(pods int, random *rand.Rand) Picker {
		return withPods(&leastRequest{choices: choices, ejects: true, random: random}, pods)
	}
}

type leastRequest struct {
	podSet[ejectablePod]
	choices      int
	ejects       bool
	random       *rand.Rand
	lastSweep    time.Duration
	ejectedUntil time.Duration // the latest of all pods
}

type ejectablePod struct {
	inFlight, consecutive int
	calls, successes      float64 // since the last sweep
	ejectedUntil          time.Duration
}

func (m *leastRequest) Pick(now time.Duration) int {
	if m.ejects && now-m.lastSweep >= outlierInterval {
		m.sweep(now)
	}
	list := m.members
	if now < m.ejectedUntil {
		list = m.candidates(func(p *ejectablePod) bool { return now >= p.ejectedUntil })
	}
	pod := list[m.random.IntN(len(list))]
	for range m.choices - 1 { // Envoy may draw a pod twice
		if other := list[m.random.IntN(len(list))]; m.states[other].inFlight < m.states[pod].inFlight {
			pod = other
		}
	}
	m.states[pod].inFlight++
	return pod
}

func (m *leastRequest) Finish(now time.Duration, pod int, _ time.Duration, ok bool) {
	p := &m.states[pod]
	p.inFlight--
	p.calls++
	if ok {
		p.successes, p.consecutive = p.successes+1, 0
	} else if p.consecutive++; m.ejects && p.consecutive == outlierFailures {
		p.consecutive = 0
		m.eject(now, p)
	}
}

func (m *leastRequest) eject(now time.Duration, p *ejectablePod) {
	p.ejectedUntil, m.ejectedUntil = now+ejectionTime, now+ejectionTime
}

// sweep ejects the pods whose success rate is far below the mean.
func (m *leastRequest) sweep(now time.Duration) {
	m.lastSweep = now
	counts := func(p *ejectablePod) bool { return p.calls >= outlierMinCalls && now >= p.ejectedUntil }
	var n, sum, squares, threshold float64
	for _, pod := range m.members {
		if p := &m.states[pod]; counts(p) {
			rate := p.successes / p.calls
			n, sum, squares = n+1, sum+rate, squares+rate*rate
		}
	}
	if n >= outlierMinPods {
		mean := sum / n
		threshold = mean - outlierDeviations*math.Sqrt(max(0, squares/n-mean*mean))
	}
	for _, pod := range m.members {
		p := &m.states[pod]
		if counts(p) && p.successes/p.calls < threshold {
			m.eject(now, p)
		}
		p.calls, p.successes = 0, 0
	}
}
