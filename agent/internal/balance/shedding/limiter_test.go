package shedding

import (
	"testing"
	"time"
)

// pressureOf returns the pressure of calls with these latencies and a deadline of one second.
func pressureOf(latencies ...float64) *pressure {
	p := &pressure{usual: 0.05}
	for _, latency := range latencies {
		c := Call{Total: time.Duration(latency * float64(time.Second)), Deadline: time.Second}
		c.Succeeded, c.TimedOut, c.Calls, c.Stride = latency < 1, latency >= 1, 1, 1
		p.add(&c)
	}
	p.newSamples = 4 * pressureSamples
	return p
}

func TestLimiterDoesNotAcceptItsOwnQueue(t *testing.T) {
	l := limiter{limit: 20, lowest: 0.05}
	l.update(pressureOf(0.45), 0.5, l.limit, true)
	for range 60 {
		l.update(pressureOf(l.limit/35), 0.5, l.limit, true) // the latency follows the limit
	}
	if latency := l.limit / 35; latency < 0.45 || latency > 0.55 {
		t.Errorf("the latency settled at %.2f s, want half of the deadline", latency)
	}
}

func TestLimiterAcceptsALatencyThatItCannotLower(t *testing.T) {
	l := limiter{limit: 20, lowest: 0.05}
	l.update(pressureOf(0.45), 0.5, l.limit, true)
	lowest := l.limit
	for range 30 {
		l.update(pressureOf(0.6), 0.5, l.limit, true)
		lowest = min(lowest, l.limit)
	}
	if lowest < 13 || l.limit < 20 {
		t.Errorf("the limit went from 20 to %.1f and then to %.1f, want a cut by a third and a recovery", lowest, l.limit)
	}
}

func TestLimitDoesNotGrowWithTheQueue(t *testing.T) {
	for before, shouldGrow := range map[float64]bool{0.2: false, 0.3: true} {
		l := limiter{limit: 3, lowest: 0.05}
		l.update(pressureOf(before), 0.5, l.limit, true)
		limit := l.limit
		if l.update(pressureOf(0.3), 0.5, l.limit, true); l.limit > limit != shouldGrow {
			t.Errorf("as the latency went from %v to 0.3 s, the limit went from %.2f to %.2f", before, limit, l.limit)
		}
	}
}

func TestSheddingIsNotFutileWhileOnePodHasABacklog(t *testing.T) {
	for isFutile, p := range map[bool]*pressure{false: pressureOf(0.15, 0.15, 1), true: pressureOf(0.8, 0.8, 1)} {
		l := limiter{limit: 20, lowest: 1}
		for range 16 {
			l.update(p, 0.5, l.limit, true)
		}
		if l.isFutile() != isFutile {
			t.Errorf("with a typical latency of %.2f s, futile = %t", p.typicalLatency(), l.isFutile())
		}
	}
}

func TestSheddingEndsIfOnlyCallsWithoutADeadlineRemain(t *testing.T) {
	o := Controller{limiter: &limiter{limit: 1}}
	if o.continueShedding(idleTime/2, 1, true, time.Time{}); o.limiter == nil {
		t.Fatal("a gap in the samples ended the shedding")
	}
	if o.continueShedding(idleTime, 1, true, time.Time{}); o.limiter != nil {
		t.Error("the limit outlasted its samples")
	}
}
