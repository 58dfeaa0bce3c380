package callstats_test

import (
	"testing"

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
