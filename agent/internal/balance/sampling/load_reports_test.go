package sampling

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestLoadReportsShareTheBudgetByPod(t *testing.T) {
	for _, pods := range []int{1, 110} {
		b := NewBudget(nil)
		var streams []*LoadStream
		for i := range pods {
			streams = append(streams, b.LoadReports.Open(fmt.Sprint("shop/web-", i)))
		}
		for range 10 {
			streams = append(streams, b.LoadReports.Open("greedy/pod"))
		}
		b.Divide(time.Now())
		cost := 0.0
		for _, s := range streams {
			cost += messageCost / s.Count(0).Seconds()
		}
		fair := max(MinReportInterval.Seconds(), float64(pods+1)*messageCost/nodeBudget)
		if first := streams[0].Count(0); cost > 1.01*nodeBudget || first.Seconds() > 1.01*fair {
			t.Errorf("%d pods cost %.0f and report every %s, want at most %d and %.2fs", pods, cost, first, nodeBudget, fair)
		}
	}
}

func TestReconnectingKeepsTheInterval(t *testing.T) {
	r := NewLoadReports()
	s := r.Open("shop/web")
	want := s.Count(2000)
	s.Close()
	r.demands()
	if got := r.Open("shop/web").Count(0); got < want*7/10 {
		t.Errorf("the interval fell from %s to %s", want, got)
	}
}

func TestNewStreamsDoNotRenewTheShare(t *testing.T) {
	r := NewLoadReports()
	for range 100 {
		s := r.Open("greedy/pod")
		s.Count(100_000)
		s.Close()
	}
	if !r.Open("greedy/pod").IsOverdrawn() || r.Open("shop/web").IsOverdrawn() {
		t.Errorf("only the greedy pod should be overdrawn: %v", r.paidAt)
	}
}

func TestUnusedShareOfAStallPaysForItsReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const entries, stall = 4000, 4 * time.Minute
		r := NewLoadReports()
		s := r.Open("shop/web")
		interval := s.Count(entries)
		for range 20 {
			time.Sleep(interval)
			interval = s.Count(entries)
		}
		time.Sleep(stall)
		r.demands()
		for range stall / interval {
			s.Count(entries)
		}
		if s.IsOverdrawn() {
			t.Error("the queued reports overdrew the share")
		}
		for range 3 * stall / interval {
			s.Count(entries)
		}
		if !s.IsOverdrawn() {
			t.Error("the stall paid for more than twice the share")
		}
	})
}
