package totals

import (
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestSteadyRateIsExactBetweenReports(t *testing.T) {
	const step = 100 * time.Millisecond
	for _, phases := range [][]time.Duration{{0}, {49 * step}, {3 * step, 21 * step, 44 * step}} { // one per sidecar
		var c recentCount
		for d := time.Duration(0); d < 3*time.Minute; d += step {
			now := time.Unix(1e9, 0).Add(d)
			if d < 2*time.Minute && slices.Contains(phases, d%callstats.FlushInterval) {
				c.add(uint64(150/len(phases)), callstats.FlushInterval, now)
			}
			if got := c.sum(now); d >= time.Minute && d < 2*time.Minute && got != 30*60 {
				t.Fatalf("reports at %v: got %.1f calls/s after %s, want 30", phases, float64(got)/60, d)
			}
		}
		if got := c.sum(time.Unix(1e9+180, 0)); got != 0 {
			t.Errorf("reports at %v: %d calls remain after an idle minute", phases, got)
		}
	}
}

func TestFrequentReportsUseBoundedMemory(t *testing.T) {
	var c recentCount
	for d := time.Duration(0); d < 2*time.Minute; d += 50 * time.Millisecond {
		c.add(1, 0, time.Unix(1e9, 0).Add(d))
	}
	if want := int(time.Minute / mergeTime); len(c) > want {
		t.Errorf("got %d entries, want at most %d", len(c), want)
	}
}
