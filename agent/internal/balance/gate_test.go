package balance

import "testing"

func TestLateSamplesDoNotWidenTheGate(t *testing.T) {
	g := gate{sidecar: &sidecar{}, slots: 60, hasShed: true}
	g.sidecar.sampling.percent = 20
	update := func(times int) {
		for range times {
			g.allowForUnreported(pressureOf(0.5), 1.01*overloadInterval.Seconds())
		}
	}
	if update(3); g.unreported > 0 {
		t.Errorf("one update with samples and two without added %v slots", g.unreported)
	}
	if update(2); g.unreported == 0 {
		t.Error("a lasting silence added no slots")
	}
}
