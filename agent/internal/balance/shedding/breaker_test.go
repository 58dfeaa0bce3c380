package shedding

import "testing"

func TestLateSamplesDoNotWidenTheBreaker(t *testing.T) {
	b := breaker{slots: 60, hasShed: true}
	update := func(times int) {
		for range times {
			b.allowForUnreported(pressureOf(0.5), 0.2, 1.01*Interval.Seconds())
		}
	}
	if update(3); b.unreported > 0 {
		t.Errorf("one update with samples and two without added %v slots", b.unreported)
	}
	if update(2); b.unreported == 0 {
		t.Error("a lasting silence added no slots")
	}
}
