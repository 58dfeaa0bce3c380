//go:build integration

package balance

import (
	"math"
	"math/rand/v2"
)

// generator draws the parameters of a scenario.
type generator struct{ *rand.Rand }

// between returns a number whose logarithm is uniformly distributed.
func (g generator) between(low, high float64) float64 { return low * math.Pow(high/low, g.Float64()) }

func (g generator) chance(p float64) bool { return g.Float64() < p }

// sometimes returns a number between low and high with the probability p, and otherwise 0.
func (g generator) sometimes(p, low, high float64) float64 {
	return oneIf(g.chance(p)) * g.between(low, high)
}

// generate returns the scenario of a seed.
func generate(seed uint64) scenario {
	// The rates and the number of calls keep a scenario affordable, and its 99th percentile meaningful.
	const minRate, maxRate, minCalls = 10, 1500, 10_000
	g := generator{rand.New(rand.NewPCG(seed, 0))}
	s := scenario{
		seed:     seed,
		pods:     int(g.between(2, 201)),
		nodes:    int(g.between(1, 101)),
		sidecars: int(g.between(1, 4)),
		spread:   g.sometimes(0.9, 0.15, 1.2),
		misses:   g.sometimes(0.15, 0.02, 0.2),
		errors:   g.sometimes(0.2, 0.0005, 0.03),
		notFound: g.sometimes(0.15, 0.01, 0.3),
		methods:  []float64{1},
		start:    g.sometimes(0.8, 3, 20),
	}
	s.streams = int(g.sometimes(0.15, 1, 10*float64(s.pods)))
	for range int(g.sometimes(0.5, 1, 6)) {
		s.methods = append(s.methods, g.between(0.2, 8))
	}
	if g.chance(0.2) {
		s.replaced, s.slowStart = 1+g.IntN(s.pods), g.sometimes(0.5, 2, 15)
	}
	for range int(g.sometimes(0.85, 1, 2.3)) {
		s.faults = append(s.faults, g.fault(s.pods))
	}
	load := 0.05 + 1.15*g.Float64()
	for s.rate < minRate || s.rate > maxRate {
		s.work, s.workers, s.rate = g.between(0.001, 0.2), int(g.sometimes(0.85, 1, 33)), g.between(minRate, maxRate)
		if s.workers > 0 {
			s.rate = load * s.capacity()
		}
	}
	s.deadline = max(1, s.meanWork()*g.between(20, 100))
	if s.workers > 0 {
		s.maxWait = s.meanWork() * g.sometimes(0.1, 2, 10)
	}
	s.length = max(30, minCalls/s.rate)
	return s
}

func (g generator) fault(pods int) fault {
	f := fault{first: g.IntN(pods), pods: int(g.between(1, 0.7*float64(pods))), share: 1, factor: 1}
	if g.chance(0.4) {
		f.share = g.between(0.03, 1)
	}
	switch x := g.Float64(); {
	case x < 0.45:
		f.factor = g.between(1.3, 30)
	case x < 0.7:
		f.outcome = Failed
	case x < 0.8:
		f.outcome = Rejected
	case x < 0.88:
		f.factor = hangFactor
	default:
		f.share, f.period = 1, g.between(0.1, 5)
		f.pause = f.period * g.between(0.03, 0.6)
	}
	switch x := g.Float64(); {
	case x < 0.1:
		f.moves = g.between(4, 30)
	case x < 0.25:
		f.lasts = g.between(2, 25)
	case x < 0.32 && f.factor != hangFactor: // as when a shared dependency degrades
		f.pods, f.share = pods, min(f.share, 0.5)
	}
	return f
}
