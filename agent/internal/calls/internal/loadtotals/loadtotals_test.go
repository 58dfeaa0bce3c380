package loadtotals

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

var epoch = time.Unix(1e9, 0)

func TestRateDoesNotDependOnTheInterval(t *testing.T) {
	for _, interval := range []time.Duration{97 * time.Millisecond, 2300 * time.Millisecond, time.Hour} {
		totals, now := New(epoch), epoch
		for now.Sub(epoch) < 3*time.Minute {
			now = now.Add(interval)
			totals.Add(Key{}, callstats.ProxylessCalls{Calls: 100 * interval.Seconds(), NotOK: interval.Seconds()}, 0, interval, now)
		}
		if r := totals.LastMinute(now)[0]; math.Abs(r.PerSecond-100) > 4 || math.Abs(r.NotOKPerSecond-1) > 0.04 {
			t.Errorf("with reports every %s: %+v, want 100 and 1", interval, r)
		}
		if rows := totals.LastMinute(now.Add(time.Minute)); len(rows) > 0 {
			t.Errorf("a minute after the last report: %+v", rows)
		}
	}
}

func TestOneNamespaceCannotFillTheTotals(t *testing.T) {
	totals, one := New(epoch), callstats.ProxylessCalls{Calls: 1}
	for i := range 2 * maxRows {
		totals.Add(Key{Caller: callstats.Party{Namespace: "greedy"}, Service: fmt.Sprint(i)}, one, 0, 0, epoch)
	}
	other := Key{Caller: callstats.Party{Namespace: "shop"}, Service: "shop/cart"}
	totals.Add(other, one, 0, 0, epoch)
	all, calls := totals.All(), 0.0
	for _, c := range all {
		calls += c.Calls
	}
	if all[other] != one || len(all) > maxRows/2 || calls != 2*maxRows+1 {
		t.Errorf("%d rows have %g calls, and the other namespace has %+v", len(all), calls, all[other])
	}
	if totals.Sweep(epoch.Add(2 * retention)); len(totals.rows)+len(totals.byNamespace) > 0 {
		t.Errorf("%d rows and %v remain", len(totals.rows), totals.byNamespace)
	}
}

func TestSummaryHasTheLatestCallsAndTheirDuration(t *testing.T) {
	totals, now := New(epoch), epoch
	for second := range 40 {
		now = now.Add(time.Second)
		calls := callstats.ProxylessCalls{Calls: 2}
		if second >= 20 {
			calls.NotOK = 2
		}
		for _, revision := range []string{"cart-1", "cart-2"} {
			totals.Add(Key{Service: "shop/cart", Callee: callstats.Party{Revision: revision}}, calls, 1, time.Second, now)
		}
	}
	want := Summary{
		Service:   "shop/cart",
		Minute:    callstats.ProxylessCalls{Calls: 160, NotOK: 80},
		Latest:    callstats.ProxylessCalls{Calls: 60, NotOK: 60},
		Duration:  500 * time.Millisecond,
		LastOK:    epoch.Add(20 * time.Second),
		WasSteady: true,
	}
	if got := totals.Summaries(now); len(got) != 1 || got[0] != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := totals.Summaries(now.Add(time.Minute)); len(got) > 0 {
		t.Errorf("a minute after the last report: %+v", got)
	}
}

func TestWatchesThatOutlastOtherCallsWereNeverSteady(t *testing.T) {
	totals, now := New(epoch), epoch
	for second := range 50 {
		now = now.Add(time.Second)
		var calls callstats.ProxylessCalls
		if second < 25 {
			calls.Calls = 10
		}
		if second%7 == 6 {
			calls.Add(callstats.ProxylessCalls{Calls: 5, NotOK: 5})
		}
		totals.Add(Key{}, calls, 5, time.Second, now)
	}
	if s := totals.Summaries(now)[0]; s.WasSteady || s.Latest.Calls != s.Latest.NotOK {
		t.Errorf("got %+v", s)
	}
}

func TestWatchesKeepTheirDurationAfterTheClientHasStopped(t *testing.T) {
	totals, now := New(epoch), epoch
	for range 20 {
		now = now.Add(time.Second)
		totals.Add(Key{}, callstats.ProxylessCalls{Calls: 4, NotOK: 4}, 8, time.Second, now)
	}
	now = now.Add(time.Second)
	totals.Add(Key{}, callstats.ProxylessCalls{Calls: 12, NotOK: 12}, 0, time.Second, now)
	for since := time.Duration(0); since < time.Minute; since += time.Second {
		for _, s := range totals.Summaries(now.Add(since)) {
			if s.Duration < time.Second {
				t.Errorf("%v after the last report: %+v", since, s)
			}
		}
	}
}
