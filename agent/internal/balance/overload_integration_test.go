//go:build integration

package balance

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// generateSurge returns a scenario with 120% to 300% load.
func generateSurge(seed uint64) scenario {
	g := generator{rand.New(rand.NewPCG(seed, 1))}
	return surgeTo(g.between(1.2, 3), func(s *scenario) {
		s.seed, s.nodes, s.sidecars = seed, int(g.between(1, 21)), int(g.between(1, 5))
		s.spread, s.errors, s.streams = g.sometimes(0.8, 0.15, 0.8), g.sometimes(0.2, 0.001, 0.03), int(g.sometimes(0.2, 1, 100))
		s.keepsExpired, s.ownDeadlines, s.clientRetries = g.chance(0.5), g.chance(0.5), int8(g.sometimes(0.3, 1, 4))
		for range int(g.sometimes(0.5, 1, 4)) {
			s.methods = append(s.methods, g.between(1, 5))
		}
		for s.workers = 0; s.capacity() < 100 || s.capacity() > 600; {
			s.pods, s.workers, s.work = int(g.between(1, 31)), int(g.between(1, 17)), g.between(0.003, 0.1)
		}
		s.deadline = max(g.between(0.3, 2), 15*s.meanWork())
		s.cheap = g.sometimes(0.3, 0.1, 0.7)
		s.settle *= max(s.deadline, 1)
	})
}

func TestGeneratedSurges(t *testing.T) {
	var goodputs []float64
	n, misses := max(*scenarios/10, 10), 0
	for i := range uint64(n) {
		s := runAgents(generateSurge(*firstSeed + i)).sim
		if goodputs = append(goodputs, s.goodput()); s.goodput() < 80 || s.releaseTime() > 10 {
			misses++
			t.Logf("%v: goodput %.0f%%, released after %.1f s", s.scenario, s.goodput(), s.releaseTime())
		}
	}
	slices.Sort(goodputs)
	t.Logf("%d of %d scenarios keep 80%% goodput and release within 10 s; the median is %.0f%%", n-misses, n, goodputs[n/2])
	if misses > n/10 {
		t.Error("want 90% of the scenarios")
	}
}
