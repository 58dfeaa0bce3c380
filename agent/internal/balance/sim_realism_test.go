//go:build integration

package balance

import (
	"cmp"
	"math"
	"math/rand/v2"
)

// generateRealistic returns a scenario with one or two traits of real servers and callers, and any of the options.
func generateRealistic(seed uint64) scenario {
	g := generator{rand.New(rand.NewPCG(seed, 2))}
	s := scenario{
		seed: seed, pods: int(g.between(3, 31)), nodes: int(g.between(1, 13)), sidecars: int(g.between(1, 4)),
		rate: g.between(40, 200), work: g.between(0.003, 0.1), spread: g.sometimes(0.9, 0.15, 1),
		methods: []float64{1}, start: g.between(5, 20), length: recoveryTime + 70,
	}
	if g.chance(0.03) {
		s.pods, s.nodes = int(g.between(200, 1001)), int(g.between(1, 4))
	}
	s.streams, s.sheds = int(g.sometimes(0.1, 1, 10*float64(s.pods))), g.chance(0.3)
	if g.chance(0.4) {
		s.faults = []fault{g.fault(s.pods)}
	}
	s.deadline = max(1, s.meanWork()*g.between(30, 100))
	traits := []func(*scenario){
		g.warmUp, g.cache, g.batching, g.pauses, g.streaming, g.mixedMethods, g.oddCaller, g.rateLimits, g.autoscaling,
	}
	for _, i := range g.Perm(len(traits))[:1+g.IntN(2)] {
		traits[i](&s)
	}
	if s.added+s.replaced > 0 {
		s.slowStart = g.sometimes(0.5, 5, 30)
	}
	lasting := s.pods - max(s.added, s.removed)
	switch zone := 1 + g.IntN(lasting-1); g.IntN(6) {
	case 0, 1:
		s.local = zone
	case 2:
		s.near = zone
	}
	// The pods that get the calls have the capacity for them, apart from their faults.
	called := float64(cmp.Or(s.near, lasting))
	s.rateLimit *= s.rate / called
	if g.chance(0.6) {
		s.workers = max(int(math.Ceil(s.rate*s.meanWork()*(1+s.missFactor/5)/called/g.between(0.15, 0.85))), s.batchSize)
	}
	s.bursts = generateBursts(seed)
	return s
}

// generateBursts has its own random numbers, so that bursts do not depend on the traits.
func generateBursts(seed uint64) bursts {
	g := generator{rand.New(rand.NewPCG(seed, 4))}
	if !g.chance(0.15) {
		return bursts{}
	}
	b := bursts{size: int(g.between(3, 100)), period: g.between(1, 30), gap: g.between(0.0002, 0.01), outcome: Rejected}
	if g.chance(0.5) {
		b.outcome = Failed
	}
	return b
}

func (s *scenario) ratePerPod() float64 { return s.rate / float64(s.pods) }

// warmUp needs up to a minute of an even share.
func (g generator) warmUp(s *scenario) {
	s.coldCalls, s.coldFactor = s.ratePerPod()*g.between(5, 60), g.between(2, 15)
	switch g.IntN(4) {
	case 0:
		s.allCold = true
	case 1:
		s.replaced, s.rolloutTime, s.added, s.removed = min(s.pods, 30), 40, 0, 0
	default:
		g.autoscaling(s)
	}
}

// cache misses up to a fifth of the calls of an even share.
func (g generator) cache(s *scenario) {
	s.cacheTime, s.missFactor = g.between(1, 20), g.between(2, 10)
	s.cacheKeys = max(int(s.ratePerPod()*s.cacheTime*g.between(0.02, 0.25)), 1)
	g.hiccup(s)
}

// batching fills most batches at an even share.
func (g generator) batching(s *scenario) {
	s.batchWait = g.between(0.05, 0.3)
	s.batchSize = max(int(s.ratePerPod()*s.batchWait*g.between(0.3, 1)), 2)
	g.hiccup(s)
}

// hiccup makes a pod lose its calls once.
func (g generator) hiccup(s *scenario) {
	if g.chance(0.7) {
		s.faults = append(s.faults, fault{first: g.IntN(s.pods), pods: 1, share: 1, factor: 20, lasts: g.between(1, 5)})
	}
}

func (g generator) pauses(s *scenario) {
	s.faults = append(s.faults, fault{pods: s.pods, share: 1, pause: g.between(0.05, 0.5), period: g.between(3, 15)})
}

func (g generator) streaming(s *scenario) {
	if s.streaming, s.earlyHeaders = true, g.chance(0.5); g.chance(0.4) {
		s.faults = append(s.faults, hangs(1))
	}
}

func (g generator) mixedMethods(s *scenario) {
	s.cheap, s.methods = g.between(0.2, 0.8), append(s.methods, g.between(1, 5))
}

func (g generator) oddCaller(s *scenario) {
	if s.sidecars, s.firstIsInvalid = max(s.sidecars, 2), g.chance(0.4); !s.firstIsInvalid {
		s.firstDeadline = s.work * g.between(0.3, 3)
	}
}

// rateLimits sets the limit as a multiple of an even share.
func (g generator) rateLimits(s *scenario) { s.rateLimit = g.between(1.2, 3) }

func (g generator) autoscaling(s *scenario) {
	s.replaced, s.added = 0, min(1+g.IntN(s.pods/2), 30)
	s.removed = g.IntN(s.added)
}
