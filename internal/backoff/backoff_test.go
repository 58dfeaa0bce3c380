package backoff_test

import (
	"math"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/backoff"
)

func TestDelaysDoubleUpToTheLimit(t *testing.T) {
	const limit = 10 * time.Second
	b := backoff.Doubling(time.Second, limit)
	for failures, seconds := range []int{1, 2, 4, 8, 10, 10} {
		want := time.Duration(seconds) * time.Second
		if got := b.Step(); got != want {
			t.Errorf("step %d is %s, want %s", failures, got, want)
		}
		if got := backoff.After(failures, time.Second, limit); got != want {
			t.Errorf("after %d failures: %s, want %s", failures, got, want)
		}
	}
	if got := backoff.After(math.MaxInt, time.Nanosecond, limit); got != limit {
		t.Errorf("after many failures: %s, want the limit", got)
	}
	if got := backoff.After(0, time.Minute, limit); got != limit {
		t.Errorf("a first delay above the limit: %s, want the limit", got)
	}
}

func TestJitterIsHalfOfTheMeanInBothDirections(t *testing.T) {
	shortest := time.Hour
	longest := time.Duration(0)
	for range 1000 {
		d := backoff.Jitter(100 * time.Second)
		shortest = min(shortest, d)
		longest = max(longest, d)
	}
	if shortest < 50*time.Second || shortest > 55*time.Second {
		t.Errorf("the shortest delay is %s, want just over 50s", shortest)
	}
	if longest > 150*time.Second || longest < 145*time.Second {
		t.Errorf("the longest delay is %s, want just under 150s", longest)
	}
}
