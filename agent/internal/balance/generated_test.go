//go:build integration

package balance

import (
	"cmp"
	"flag"
	"math"
	"runtime"
	"slices"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

var (
	scenarios = flag.Int("scenarios", 100, "number of generated scenarios with a load below 90%")
	listed    = flag.Int("listed", 5, "number of missed scenarios to list")
	firstSeed = flag.Uint64("first-seed", testseed.Offset(), "seed of the first generated scenario")
)

// criterion is met by a scenario if the median shortfall of three runs is at most 1. In a single run of a busy pool,
// chance alone can move the p99 by more than the margin.
type criterion struct {
	name      string
	share     float64 // of the scenarios that must meet it
	shortfall func(outcome) float64
}

func (c criterion) isMet(o outcome) bool { return c.shortfall(o) <= 1 }

func (c criterion) worstFirst(a, b outcome) int { return cmp.Compare(c.shortfall(b), c.shortfall(a)) }

// allowedMisses returns how many of n scenarios may miss the criterion. A full run must reach the share. A smaller run is
// a sample, and fails only with so many misses that a balancer with that share has them once in a thousand runs.
func (c criterion) allowedMisses(n int) int {
	const fullRun, falseAlarmRate = 1000, 0.001
	if *scenarios >= fullRun {
		return n - int(math.Ceil(c.share*float64(n)-1e-9))
	}
	misses := 0
	exactly := math.Pow(c.share, float64(n)) // the binomial probability of that many misses
	for more := 1 - exactly; more > falseAlarmRate; more -= exactly {
		exactly *= float64(n-misses) / float64(misses+1) * (1 - c.share) / c.share
		misses++
	}
	return misses
}

// runThreeTimes omits the third run if the first two meet all criteria, because the median then does too.
func runThreeTimes(s scenario, criteria []criterion) (runs []outcome) {
	allMet := true
	for ; s.repeat < 2 || s.repeat == 2 && !allMet; s.repeat++ {
		t := runContest(s)
		runs = append(runs, outcome{s, t.result, t.baselines, t.sim.lowestFinalShare(), t.sim.brokenPromise(t.roundRobin), result{}})
		if s.proxyless > 0 {
			runs[s.repeat].withoutReports = runWithoutReports(s)
		}
		for _, c := range criteria {
			allMet = allMet && c.isMet(runs[s.repeat])
		}
	}
	return runs
}

// checkGenerated runs the first n generated scenarios whose load is, or is not, below 90% of the remaining capacity.
// It returns the runs of each.
func checkGenerated(t *testing.T, generate func(uint64) scenario, n int, hasCapacity bool, criteria ...criterion) [][]outcome {
	all := make([][]outcome, n)
	var running errgroup.Group
	running.SetLimit(runtime.GOMAXPROCS(0))
	for i, seed := 0, *firstSeed; i < n; seed++ {
		if s, runs := generate(seed), &all[i]; s.load() < 0.9 == hasCapacity {
			i++
			running.Go(func() error {
				*runs = runThreeTimes(s, criteria)
				return nil
			})
		}
	}
	_ = running.Wait()
	for _, c := range criteria {
		var misses []outcome
		metAtFirst := 0.0
		for _, runs := range all {
			metAtFirst += oneIf(c.isMet(runs[0]))
			if median := slices.SortedFunc(slices.Values(runs), c.worstFirst)[1]; !c.isMet(median) {
				misses = append(misses, median)
			}
		}
		log := t.Logf
		if len(misses) > c.allowedMisses(n) {
			log = t.Errorf
		}
		log("%d of %d scenarios are %s (%.0f in the first run), want %.0f%%, or at most %d misses",
			n-len(misses), n, c.name, metAtFirst, 100*c.share, c.allowedMisses(n))
		slices.SortFunc(misses, c.worstFirst)
		for _, o := range misses[:min(*listed, len(misses))] {
			t.Log("  ", o)
		}
	}
	return all
}

func asGoodAsRoundRobin(share float64) criterion {
	return criterion{"as good as round robin", share, func(o outcome) float64 { return o.own.shortfall(o.roundRobin) }}
}

var fairShares = criterion{"fair to healthy pods", 0.98, func(o outcome) float64 { return 2 * (1 - o.lowestShare) }}

func TestGeneratedRealServers(t *testing.T) {
	promises := criterion{"true to their options", 0.98, func(o outcome) float64 { return 2 * oneIf(o.brokenPromise != "") }}
	all := asGoodAsRoundRobin(0.965) // as recorded in docs/internals/balancer.md
	otherLocalities := criterion{all.name + ", or have locality auto", 0.98, func(o outcome) float64 {
		return all.shortfall(o) * oneIf(o.local == 0)
	}}
	fair := fairShares
	fair.share = 0.96 // cold pods in other zones get no trials
	checkGenerated(t, generateRealistic, *scenarios, true, all, otherLocalities, fair, promises)
}

func (s *scenario) hasSlowNewPod() bool {
	for pod := s.pods - s.replaced; pod < s.pods; pod++ {
		isSlow := func(f fault) bool {
			return f.outcome == Succeeded && f.factor < hangFactor && f.affects(pod, s.pods, 0)
		}
		if slices.ContainsFunc(s.faults, isSlow) {
			return true
		}
	}
	return false
}

func TestGeneratedScenarios(t *testing.T) {
	roundRobin := asGoodAsRoundRobin(0.985) // as recorded in docs/internals/balancer.md
	best := criterion{"as good as the best baseline", 0.9, func(o outcome) float64 {
		if o.hasSlowNewPod() { // its warm-up is meant to cost latency
			return roundRobin.shortfall(o)
		}
		return o.own.shortfall(o.best())
	}}
	harmless := criterion{"faulty, or at most a point less successful than round robin", 1, func(o outcome) float64 {
		return (o.own.failed - o.roundRobin.failed) * oneIf(len(o.faults) == 0)
	}}
	excused := 0.0
	for _, runs := range checkGenerated(t, generate, *scenarios, true, roundRobin, best, fairShares, harmless) {
		excused += oneIf(runs[0].own.p99 > p99Margin*runs[0].roundRobin.p99 && roundRobin.isMet(runs[0]))
	}
	t.Logf("in %.0f first runs, round robin has a lower p99 but fails more calls", excused)
}

// Near and beyond the capacity, latency depends on the deadline. What matters is how many calls succeed.
func TestGeneratedOverloads(t *testing.T) {
	const margin = 2 // points
	checkGenerated(t, generate, max(*scenarios/10, 10), false, criterion{"as successful as round robin", 0.9, func(o outcome) float64 {
		return (o.own.failed - o.roundRobin.failed) / margin
	}})
}

func TestSimulationIsReproducible(t *testing.T) {
	s := usual(slower(2, 0.5, 8), fails(1, 0.3)).with(nodes(4), func(s *scenario) { s.sidecars, s.replaced = 3, 4 })
	if a, b := runContest(s), runContest(s); a.p99 != b.p99 || !slices.Equal(a.shares, b.shares) {
		t.Errorf("two runs gave %v and %v", a.shares, b.shares)
	}
}
