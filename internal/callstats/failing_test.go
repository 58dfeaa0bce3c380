package callstats_test

import (
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestFailingTakesAShareAndACount(t *testing.T) {
	for _, test := range []struct {
		failed, total uint64
		want          bool
	}{
		{0, 0, false},
		{1, 1309, false},
		{4, 8, false},
		{1, 1, false},
		{2, 2, true},
		{5, 5, true},
		{5, 0, true}, // the counters lag behind
		{5, 500, true},
		{5, 501, false},
		{900, 100_000, false},
	} {
		if got := callstats.AreFailing(test.failed, test.total); got != test.want {
			t.Errorf("%+v: got %t", test, got)
		}
	}
}

func TestPodIsComparedWithItsShareOfTheCalls(t *testing.T) {
	sum := callstats.Sum{Minute: 100_000, Failed: 20_000}
	for name, test := range map[string]struct {
		failed, pods   int
		complete, want bool
	}{
		"one of many pods":        {500, 200, true, true},
		"one of two busy pods":    {100, 2, true, false},
		"more calls than records": {100, 2, false, true},
		"its peers fail":          {1, 2, false, false},
		"unknown revision":        {2000, 0, true, true},
	} {
		if got := sum.IsPodFailing(test.failed, test.pods, test.complete); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestOnlyALastingImpairmentIsAProblem(t *testing.T) {
	weight := func(reason string, age time.Duration, bad int) callstats.Weight {
		evidence := callstats.Evidence{Calls: 16, Failed: bad, Slow: bad}
		return callstats.Weight{Value: 0.3, Reason: reason, Since: time.Now().Add(-age), Pod: evidence}
	}
	for _, test := range []struct {
		name   string
		weight callstats.Weight
		want   int
	}{
		{"one failed call, and few calls since", weight(callstats.WeightFailing, time.Minute, 1), 0},
		{"a short run of NOT_FOUND", weight(callstats.WeightRejecting, 0, 6), 0},
		{"somewhat more NOT_FOUND", weight(callstats.WeightRejecting, time.Minute, 6), 0},
		{"a run of NOT_FOUND, and few calls since", weight(callstats.WeightRejecting, time.Minute, 9), 0},
		{"mostly NOT_FOUND", weight(callstats.WeightRejecting, time.Minute, 15), 1},
		{"a moment of slowness", weight(callstats.WeightSlow, 0, 0), 0},
		{"failing", weight(callstats.WeightFailing, time.Minute, 6), 1},
		{"one slow call", weight(callstats.WeightSlow, time.Minute, 1), 0},
		{"slow", weight(callstats.WeightSlow, time.Minute, 6), 1},
		{"found by other nodes", callstats.Weight{Value: 0.3, Reason: callstats.WeightFailing, ReportedBy: 2}, 1},
		{"in another zone", callstats.Weight{Value: 0.1, Reason: callstats.WeightOtherZone}, 0},
	} {
		pod := callstats.PodSum{Weights: []callstats.PoolWeight{{Weight: test.weight}}}
		if got := callstats.DiagnosePods([]callstats.PodSum{pod}); len(got) != test.want {
			t.Errorf("%s: got %v, want %d problems", test.name, got, test.want)
		}
	}
}
