//go:build integration

package main

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

// The machine is slow in the second run and Fingerpost is slow in the third. The medians alone, 30 and 20, would miss
// the target.
func TestTargetsCompareFiguresOfTheSameRun(t *testing.T) {
	run := func(own, model float64) figuresByWay {
		return figuresByWay{fingerpost.name: {p99: own}, peakEWMAModel.name: {p99: model}}
	}
	for _, row := range []struct {
		check check
		met   bool
	}{
		{relative(p99, 1, peakEWMAModel.name, 2), true},
		{relative(p99, 1, peakEWMAModel.name, 0), false},
		{atMost(p99, 30), true},
		{atMost(p99, 29), false},
		{atLeast(p99, 30), true},
		{atLeast(p99, 31), false},
	} {
		got := row.check.result("name", []figuresByWay{run(22, 20), run(41, 40), run(30, 19)})
		if *got.Met != row.met || got.Value != 30 || got.Others[peakEWMAModel.name] != 20 {
			t.Errorf("got %v, want met to be %v", got, row.met)
		}
	}
}

func TestRecoveryTimeIsWhenTheFullShareReturns(t *testing.T) {
	const length = 3 * time.Minute
	for name, row := range map[string]struct {
		share func(seconds float64) float64
		want  float64
	}{
		"never demoted": {func(float64) float64 { return 1 }, 0},
		"doubling":      {func(s float64) float64 { return min(math.Pow(2, math.Floor(s/20)-4), 1) }, 80},
		"stuck at half": {func(float64) float64 { return 0.5 }, never},
		"no calls":      {func(float64) float64 { return 0 }, never},
	} {
		random := rand.New(rand.NewPCG(1, 0))
		var own, all []time.Duration
		for at := time.Duration(0); at < length; at += time.Second / usualRate {
			all = append(all, at)
			if random.Float64() < row.share(at.Seconds())/usualPods {
				own = append(own, at)
			}
		}
		if got := recoveryTime(own, all, usualPods); math.Abs(got-row.want) > 3 {
			t.Errorf("%s: got %.1f s, want about %.0f s", name, got, row.want)
		}
	}
}

// A baseline that is not measured would count as 0.
func TestEveryBaselineIsMeasured(t *testing.T) {
	for _, s := range scenarios() {
		for _, c := range s.checks {
			if c.baseline != "" && !s.hasWay(c.baseline) {
				t.Errorf("%s compares %s with %s, which it does not run", s.name, c.figure.name, c.baseline)
			}
		}
	}
}

// Goodput is relative to serviceCapacity, so that must be what the pods serve if no call expires.
func TestOverloadedPodsServeTheirCapacity(t *testing.T) {
	for _, s := range overloadScenarios() {
		if s.rate <= serviceCapacity {
			continue
		}
		var pods []podQueue
		for i := range s.pods {
			pods = append(pods, podQueue{scenario: &s.scenario, index: i, random: s.seededRandom(i)})
		}
		var outcomes []outcome
		for n, c := range s.plan() {
			done, ok := pods[n%len(pods)].serve(c, time.Hour)
			outcomes = append(outcomes, outcome{call: c, latency: done - c.at, ok: ok})
		}
		if got := s.figures(outcomes)[goodput]; math.Abs(got-100) > 4 {
			t.Errorf("%s: got a goodput of %.1f%%, want about 100%%", s.name, got)
		}
	}
}

func TestReleaseCountsFromTheEndOfTheOverload(t *testing.T) {
	s := overloaded("", 200, clientLayout{}, 90, released)
	got := s.figures([]outcome{{shedAt: time.Second}, {shedAt: s.end() + 11*time.Second}, {ok: true}})
	if got[releaseTime] != 11 || got[shedCalls] != 2 {
		t.Errorf("got a release after %g s and %g shed calls, want 11 s and 2", got[releaseTime], got[shedCalls])
	}
}
