package balance

import (
	"testing"
	"time"
)

func TestStreamsDoNotChangeTheEstimatedLatency(t *testing.T) {
	const interval = 100 * time.Millisecond
	for _, streams := range []uint32{0, 1, 500} {
		p := progress{isCrowded: true}
		estimates := 0
		for report := range 200 {
			// Of two calls per report, every tenth is seen in progress once.
			l := Load{End: simEpoch.Add(time.Duration(report) * interval), Interval: interval, Started: 2, OK: 2}
			l.OK += uint32(oneIf(report%5 == 4)) - uint32(oneIf(report%5 == 3))
			l.Started += streams * uint32(oneIf(report == 20))
			l.NotOK += streams * uint32(oneIf(report == 150))
			if latency, ok := p.estimate(&l); ok {
				if estimates++; latency < 7*time.Millisecond || latency > 13*time.Millisecond {
					t.Errorf("with %d streams, report %d gives %s, want about 10ms", streams, report, latency)
				}
			}
			if p.countHanging(&l, 0.01) > 0 {
				t.Errorf("with %d streams, the pod hangs at report %d", streams, report)
			}
		}
		if estimates < 10 {
			t.Errorf("with %d streams, there are %d estimates", streams, estimates)
		}
	}
}

func TestForgedCountsGiveAValidLatency(t *testing.T) {
	p := progress{busy: 1e12}
	if latency, _ := p.estimate(&Load{End: simEpoch, Interval: time.Second, Started: 1, OK: 1}); latency != maxTimedStream {
		t.Errorf("the latency is %s", latency)
	}
}
