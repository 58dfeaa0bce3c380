//go:build integration

package main

import (
	"math"
	"testing"
	"time"
)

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
