package callstats_test

import (
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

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
