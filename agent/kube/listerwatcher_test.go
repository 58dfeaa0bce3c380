package kube

import (
	"testing"
	"time"
)

func TestRelistSpreadGrowsWithThePods(t *testing.T) {
	for pods, want := range map[int]time.Duration{0: time.Second, 5000: time.Second, 50_000: 10 * time.Second, 1_000_000: 30 * time.Second} {
		if got := relistSpread(pods); got != want {
			t.Errorf("%d pods: %v, want %v", pods, got, want)
		}
	}
}
