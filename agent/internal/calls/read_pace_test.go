package calls

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
)

const pacedInterval = 100 * time.Millisecond

// admitBurst admits reports that all have arrived, and returns how many of them count as queued.
func admitBurst(t *testing.T, pace *readPace, reports int) (queued int) {
	for range reports {
		if pace.admit(t.Context(), pacedInterval) {
			queued++
		}
	}
	return queued
}

func TestQueuedReportsAreReadImmediatelyAfterAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pace readPace
		pace.admit(t.Context(), 0)
		time.Sleep(time.Minute)
		resumedAt := time.Now()
		if queued := admitBurst(t, &pace, 600); queued != 599 || time.Since(resumedAt) > 0 {
			t.Errorf("%d of 600 reports were queued, and took %s", queued, time.Since(resumedAt))
		}
		time.Sleep(pacedInterval)
		if pace.admit(t.Context(), pacedInterval) {
			t.Error("the next report is not current")
		}
	})
}

func TestReportsAfterIdlePeriodsAndJitterAreCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pace readPace
		pace.admit(t.Context(), 0)
		for _, silence := range []time.Duration{time.Minute, time.Minute, 2 * time.Second, 2 * time.Second, 2 * time.Second, 0} {
			time.Sleep(silence)
			if pace.admit(t.Context(), pacedInterval) {
				t.Errorf("a report after %s is not current", silence)
			}
		}
	})
}

func TestPausesEarnAClientNoReports(t *testing.T) {
	for _, pause := range []time.Duration{0, 3 * time.Second, time.Minute, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			const rounds, burst = 5, 5000
			var pace readPace
			began := time.Now()
			pace.admit(t.Context(), 0)
			for range rounds {
				time.Sleep(pause)
				if queued := admitBurst(t, &pace, burst); queued > int(sampling.MaxBacklog/pacedInterval) {
					t.Errorf("a pause of %s admitted %d reports immediately", pause, queued)
				}
			}
			if took := time.Since(began); took < rounds*burst*pacedInterval/2 {
				t.Errorf("with pauses of %s, %d reports took only %s", pause, rounds*burst, took)
			}
		})
	}
}
