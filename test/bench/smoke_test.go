//go:build integration

package main

import (
	"os"
	"slices"
	"testing"
	"time"
)

func TestSmokeRunAlternatesAndComparesMedians(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"new", "old"} {
		if err := os.WriteFile(name, []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r := &runner{bin: "new", against: "old", rounds: 3, began: time.Now()}
	values := map[string][]float64{"new": {9, 4, 1}, "old": {2, 50, 1}}
	var order []string
	got, err := r.alternate(t.Context(), func(side *runner, round int) ([]result, error) {
		content, err := os.ReadFile(side.bin)
		if err != nil {
			return nil, err
		}
		order = append(order, string(content))
		return []result{{Name: "a", Value: values[string(content)][round], Baseline: 99}}, nil
	})
	if err != nil || len(got) != 1 || got[0].Value != 4 || got[0].Baseline != 2 || got[0].Ratio != 0.5 {
		t.Errorf("got %v, %v", got, err)
	}
	if want := []string{"new", "old", "old", "new", "new", "old"}; !slices.Equal(order, want) {
		t.Errorf("measured %v, want %v", order, want)
	}
}

func TestResultsMoreThanTenPercentWorseAreMarked(t *testing.T) {
	for _, test := range []struct {
		values, baselines []float64
		want              string
	}{
		{[]float64{110}, []float64{100}, ""},
		{[]float64{111}, []float64{100}, "  WORSE"},
		{[]float64{100, 120, 130}, []float64{90, 100, 105}, "  WORSE (rounds overlap)"},
		{[]float64{0}, []float64{0}, ""},
		{[]float64{-1}, []float64{-1}, ""},
	} {
		if got := compareRounds("a", "ms", test.values, test.baselines).regression(); got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

func TestSeveralPrefixesSelectResults(t *testing.T) {
	r := &runner{}
	if got := r.wantedLoads(smokeLatencyNames); len(got) != 2 {
		t.Errorf("a smoke run has the loads %v", got)
	}
	if err := r.selectResults("propagation/110, memory/", smokeBenchmarks); err != nil {
		t.Fatal(err)
	}
	if !r.wants("memory/10k-pods") || r.wants("start/10k-pods") || len(r.wantedLoads(smokeLatencyNames)) != 1 {
		t.Errorf("%q selects the wrong results", r.only)
	}
	if err := r.selectResults("memory/,ads/", smokeBenchmarks); err == nil {
		t.Error("a prefix without a result is accepted")
	}
}

// A scenario that is renamed must not drop out of the smoke run.
func TestSmokeResultsAreResultsOfTheFullRun(t *testing.T) {
	for _, smoke := range smokeBenchmarks {
		for _, name := range smoke.names {
			if !slices.ContainsFunc(benchmarks, func(b benchmark) bool { return slices.Contains(b.names, name) }) {
				t.Errorf("no benchmark has the result %s", name)
			}
		}
	}
}
