package balance

import (
	"cmp"
	"math"
	"math/rand/v2"
)

// envoyModel is the load balancer of one Envoy worker. TestEnvoyModel compares it with the real one.
type envoyModel struct {
	random *rand.Rand
	active []int32
	// warmth returns a pod's factor of slow start. It is nil while no pod is in slow start.
	warmth func(pod int) float64

	weights []float64 // without the pods of a lower priority
	bias    float64
	// choices, if set, is the number of pods with a full weight that are compared.
	choices int

	isBuilt  bool
	schedule timeline[int32] // earliest deadline first; fullPods stands for all of full
	full     []int32
}

const fullPods = -1

// update is an endpoint update, after which Envoy starts its schedule at a random point.
func (e *envoyModel) update(weights []float64, bias float64, choices int) {
	e.weights, e.bias, e.choices, e.isBuilt = weights, bias, choices, false
}

// compares reports whether Envoy compares pods. Slow start needs the schedule.
func (e *envoyModel) compares() bool { return e.choices > 0 && e.warmth == nil }

func (e *envoyModel) build() {
	e.schedule, e.full, e.isBuilt = e.schedule[:0], e.full[:0], true
	for pod, weight := range e.weights {
		if weight == 1 && e.compares() {
			e.full = append(e.full, int32(pod))
		} else if weight > 0 {
			e.schedule.push(e.random.Float64()*e.interval(int32(pod)), int32(pod))
		}
	}
	if len(e.full) > 0 {
		e.schedule.push(e.random.Float64()*e.interval(fullPods), fullPods)
	}
}

// interval returns the time until a pod's next turn. Active requests delay that turn, and not the current one.
func (e *envoyModel) interval(pod int32) float64 {
	if pod == fullPods {
		return 1 / float64(len(e.full))
	}
	interval := 1 / e.weights[pod]
	if active := e.active[pod]; active > 0 && !e.compares() {
		interval *= math.Pow(float64(active+1), e.bias)
	}
	if e.warmth != nil {
		interval /= e.warmth(int(pod))
	}
	return interval
}

func (e *envoyModel) pick() int {
	if !e.isBuilt {
		e.build()
	}
	pod := e.schedule[0].value
	e.schedule[0].at += e.interval(pod)
	if e.schedule.sink(0); pod == fullPods {
		for range e.choices {
			if other := e.full[e.random.IntN(len(e.full))]; pod == fullPods || e.active[other] < e.active[pod] {
				pod = other
			}
		}
	}
	return int(pod)
}

// envoys is the algorithm of sidecars whose weights never change.
type envoys struct {
	sim    *simulation
	models []envoyModel
	cold   int // pods in slow start
}

func newEnvoys(s *simulation, bias float64, choices int) *envoys {
	e, weights := &envoys{sim: s}, evenWeights(cmp.Or(s.near, s.ready))
	for _, active := range s.active {
		e.models = append(e.models, envoyModel{random: s.random, active: active, weights: weights, bias: bias, choices: choices})
	}
	return e
}

func evenWeights(pods int) []float64 {
	weights := make([]float64, pods)
	for i := range weights {
		weights[i] = 1
	}
	return weights
}

func (e *envoys) pick(sidecar int) int { return e.models[sidecar].pick() }

func (e *envoys) done(*attempt) {}

func (e *envoys) replace(int) {
	s := e.sim
	weights := evenWeights(cmp.Or(s.near, s.ready))
	for i := range e.models {
		e.models[i].weights = weights
	}
	setWarmth := func(warmth func(int) float64) {
		for i := range e.models {
			e.models[i].warmth, e.models[i].isBuilt = warmth, false
		}
	}
	if s.slowStart == 0 {
		setWarmth(nil)
		return
	}
	e.cold++
	setWarmth(func(pod int) float64 { return clamp((s.now-s.servers[pod].startedAt)/s.slowStart, 0.1, 1) })
	s.after(s.slowStart, func() {
		if e.cold--; e.cold == 0 {
			setWarmth(nil)
		}
	})
}
