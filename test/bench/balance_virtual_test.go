//go:build integration

package main

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"
)

func faultNamed(name string) *scenario {
	all := faultScenarios()
	return all[slices.IndexFunc(all, func(s *scenario) bool { return s.name == faultsPrefix+name })]
}

func replayed(w virtualWay, name string, hop time.Duration) map[figure]float64 {
	t := newTrial(faultNamed(name), 0, false)
	return w.figures(t, t.scenario.planCalls(0, t.end), hops{{latency: hop}})
}

// The values are from one run of Linkerd's proxy of August 2026, with its failure penalty and circuit breaker. A model
// that is much worse would make the targets too easy.
func TestPeakEWMAModelFollowsLinkerd(t *testing.T) {
	for _, row := range []struct {
		scenario string
		figure   figure
		want     float64
	}{
		{"healthy", p99, 27.7},
		{"one-3x", p99, 29.4},
		{"one-throttled", p99, 27.6},
		{"moving", p99, 29.8},
		{"half-5x", p99, 100.6},
		{"one-fails", failed, 0.02},
		{"one-fails-8%", failed, 0.02},
		{"half-fail", failed, 0.87},
		{"unequal", p99, 167.9},
		{"unequal-10-nodes", p99, 281.6},
		{"wide-10x", p99, 95.8},
		{"wide-fail", failed, 1.14},
		{"zone-idle", crossZone, 67.4},
		{"zone-overloaded", p99, 39.5},
	} {
		got := replayed(virtualPeakEWMA, row.scenario, 2500*time.Microsecond)[row.figure]
		tolerance := 0.15
		if row.figure == failed {
			tolerance = 0.25 // Linkerd's figures rest on fewer than 70 calls
		}
		if math.Abs(got-row.want) > tolerance*row.want {
			t.Errorf("%s: %s is %.2f, but Linkerd's is %.2f", row.scenario, row.figure.name, got, row.want)
		}
	}
}

func TestEnvoyModelsFailTheExpectedShare(t *testing.T) {
	for _, row := range []struct {
		way       virtualWay
		scenario  string
		low, high float64
	}{
		{virtualRoundRobin, "one-fails", 9.9, 10.1},
		{virtualLeastRequest, "one-fails", 0.08, 0.1},    // 5 of 6,000 calls
		{virtualLeastRequest, "half-fail", 0.4, 0.5},     // no limit on ejections
		{virtualLeastRequest, "one-fails-8%", 0.05, 0.3}, // until the first sweep
	} {
		if got := replayed(row.way, row.scenario, 0)[failed]; got < row.low || got > row.high {
			t.Errorf("%s, %s: %.2f%% failed, want %g to %g", row.way.name, row.scenario, got, row.low, row.high)
		}
	}
}

func TestHopExcludesThePodsWorkAndFollowsStalls(t *testing.T) {
	const ms = time.Millisecond
	h := hops{
		{call: call{at: 100 * ms, size: 1}, latency: usualWork + 50*ms},
		{call: call{at: 200 * ms, size: 3}, latency: 3*usualWork + 2*ms},
	}
	for at, want := range map[time.Duration]time.Duration{0: 50 * ms, 150 * ms: 2 * ms, time.Hour: 2 * ms} {
		if got := h.at(at); got != want {
			t.Errorf("at %v: got %v, want %v", at, got, want)
		}
	}
}

func TestP99CountsSuccessfulCallsFromTheStartOfTheFault(t *testing.T) {
	s := faultNamed("one-fails")
	got := newTrial(s, 0, false).callFigures([]outcome{
		{call: call{at: s.faultStart - 1}, latency: 500 * time.Millisecond, ok: true},
		{call: call{at: s.faultStart}, latency: time.Second},
		{call: call{at: s.faultStart + 1}, latency: 20 * time.Millisecond, ok: true},
	}, make([][]time.Duration, s.pods))
	if got[p99] != 20 || got[p99All] != 1000 || got[failed] != 50 {
		t.Errorf("got %v", got)
	}
}

func TestBatchesFitTheMachineAndSeparateRuns(t *testing.T) {
	trials := planTrials(&runner{runs: 3}, faultScenarios())
	all := batches(trials)
	if got := len(slices.Concat(all...)); got != len(trials) {
		t.Errorf("the batches have %d of %d trials", got, len(trials))
	}
	for _, batch := range all {
		weight, names := int64(0), map[string]bool{}
		for _, one := range batch {
			weight, names[one.scenario.name] = weight+one.weight(), true
		}
		if weight > totalRate || len(names) < len(batch) {
			t.Errorf("%d trials of %v have a weight of %d", len(batch), names, weight)
		}
	}
}

func TestTableNamesMissedTargets(t *testing.T) {
	table := faultTable(faultNamed("half-5x").results([]figuresByWay{{
		fingerpost.name:      {p99: 60, machineBusy: 90},
		virtualPeakEWMA.name: {p99: 100},
	}}), false)
	for _, want := range []string{"MISSED: p99 at most 0.5 x virtual-peak-ewma (0.60 x)", "MISSED: machine-busy"} {
		if !strings.Contains(table, want) {
			t.Errorf("the table lacks %q:\n%s", want, table)
		}
	}
}
