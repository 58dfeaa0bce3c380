package lbmodel

import (
	"math"
	"math/rand/v2"
	"time"
)

const (
	initialLatency = 30 * time.Millisecond
	latencyDecay   = 10 * time.Second
	failurePenalty = 5 * time.Second
)

// PeakEWMA is a model of Linkerd's algorithm, not Linkerd. It picks the cheaper of two random pods, where the cost is
// the peak latency times the calls in flight.
func PeakEWMA(pods int, random *rand.Rand) Picker {
	return withPods(&peakEWMA{random: random}, pods)
}

// TunedPeakEWMA is [PeakEWMA] with Linkerd's opt-in failure penalty and circuit breaker.
func TunedPeakEWMA(pods int, random *rand.Rand) Picker {
	return withPods(&peakEWMA{tuned: true, random: random}, pods)
}

type peakEWMA struct {
	podSet[ewmaPod]
	tuned     bool
	random    *rand.Rand
	mayBeOpen bool // false if all breakers are closed
}

type ewmaPod struct {
	latency  float64 // in seconds
	updated  time.Duration
	inFlight int
	breaker  breaker
}

func (m *peakEWMA) Add(now time.Duration, pod int) {
	m.podSet.Add(now, pod)
	m.states[pod].observe(now, initialLatency.Seconds())
}

func (m *peakEWMA) Pick(now time.Duration) int {
	list := m.members
	if m.mayBeOpen {
		m.mayBeOpen = false
		list = m.candidates(func(p *ewmaPod) bool {
			m.mayBeOpen = m.mayBeOpen || p.breaker.isOpen()
			return p.breaker.admits(now, p.inFlight)
		})
	}
	i := m.random.IntN(len(list))
	pod := list[i]
	if len(list) > 1 {
		j := m.random.IntN(len(list) - 1)
		if j >= i {
			j++
		}
		if m.cost(now, list[j]) < m.cost(now, pod) {
			pod = list[j]
		}
	}
	m.states[pod].inFlight++
	return pod
}

func (m *peakEWMA) Finish(now time.Duration, pod int, latency time.Duration, ok bool) {
	p := &m.states[pod]
	p.inFlight--
	if m.tuned {
		p.breaker.record(now, ok)
		m.mayBeOpen = m.mayBeOpen || p.breaker.isOpen()
		if !ok {
			latency = failurePenalty
		}
	}
	p.observe(now, latency.Seconds())
}

// cost lets the estimate decay toward zero, so that a pod without calls is eventually tried again. Only the default
// balancer stores the decayed value, so the tuned balancer remembers a slow pod for longer.
func (m *peakEWMA) cost(now time.Duration, pod int) float64 {
	p := &m.states[pod]
	if !m.tuned {
		p.observe(now, 0)
	}
	return p.latency * p.decay(now) * float64(p.inFlight+1)
}

// observe raises the estimate to a higher latency immediately, and lowers it gradually.
func (p *ewmaPod) observe(now time.Duration, latency float64) {
	if decay := p.decay(now); latency < p.latency*decay {
		latency = p.latency*decay + latency*(1-decay)
	}
	p.latency, p.updated = latency, now
}

func (p *ewmaPod) decay(now time.Duration) float64 {
	return math.Exp(-(now - p.updated).Seconds() / latencyDecay.Seconds())
}
