//go:build linux

package outages

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/agent/internal/kernel/attempts"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/nodecache"
)

var epoch = time.Unix(1e9, 0)

func at(seconds float64) time.Time { return epoch.Add(time.Duration(seconds * float64(time.Second))) }

// recordOf returns the kernel's record of the attempts up to a time. All are in seconds.
func recordOf(times []float64, now float64) *attempts.Failure {
	f := &attempts.Failure{Since: at(times[0]), Last: at(times[0])}
	for _, next := range times {
		if next <= now {
			f.LongestPause = max(f.LongestPause, at(next).Sub(f.Last))
			f.Last = at(next)
		}
	}
	return f
}

func TestWarningLastsWhileAClientBacksOff(t *testing.T) {
	for _, jitter := range [][2]float64{{1, 1}, {0.8, 0.8}, {1.2, 1.2}, {0.8, 1.2}, {1.2, 0.8}} {
		times := []float64{0}
		for backoff := 1.0; len(times) < 30; backoff = min(1.6*backoff, 120) {
			times = append(times, times[len(times)-1]+backoff*jitter[len(times)%2])
		}
		for now := 12.0; now < times[len(times)-1]; now++ {
			if !keepsFailing(recordOf(times, now), at(now)) {
				t.Fatalf("jitter %v: no warning after %g seconds", jitter, now)
			}
		}
	}
}

func TestBriefOrPastFailuresAreNoProblem(t *testing.T) {
	for name, c := range map[string]struct {
		times []float64
		now   float64
	}{
		"one reconnection":    {[]float64{0}, 20},
		"a short gap":         {[]float64{0, 1, 2.6}, 20},
		"a gap that may end":  {[]float64{0, 1, 2.6, 5.2}, 6},
		"a client that ended": {[]float64{0, 1, 2.6, 5.2, 9.3, 15.8, 26.3}, 90},
	} {
		if keepsFailing(recordOf(c.times, c.now), at(c.now)) {
			t.Errorf("%s is a problem", name)
		}
	}
	recovered := recordOf([]float64{0, 5, 10}, 11)
	recovered.Since = time.Time{}
	if keepsFailing(recovered, at(11)) {
		t.Error("a client that has connected has a problem")
	}
}

func TestOnlyQuickProxylessFailuresAreAWarning(t *testing.T) {
	for _, c := range []struct {
		calls, notOK float64
		duration     time.Duration
		isNoWatch    bool
		want         *diagnosis.Kind
	}{
		{254, 254, time.Millisecond, false, diagnosis.CallsFailing},
		{254, 127, time.Millisecond, false, nil},
		{3, 3, time.Millisecond, false, nil},
		{20, 20, time.Second, false, diagnosis.CallsNotOK},
		{20, 20, time.Second, true, diagnosis.CallsFailing},
	} {
		counts := callstats.ProxylessCalls{Calls: c.calls, NotOK: c.notOK}
		l := &calls.LoadSummary{Service: "shop/cart", Minute: counts, Latest: counts, Duration: c.duration}
		if got := isNearlyAllNotOK(l); got != (c.want != nil) {
			t.Errorf("%+v: is a problem: %t", c, got)
		} else if p := raiseForLoad(l, c.isNoWatch); got && !p.Is(c.want) {
			t.Errorf("%+v: got %s", c, p)
		}
	}
}

func TestScaleToZeroIsAProblemOnlyForAClientThatCalls(t *testing.T) {
	pod := &nodecache.Pod{Common: &nodecache.Common{}}
	for _, isCalling := range []bool{true, false} {
		m := New(Options{})
		var loads []calls.LoadSummary
		if isCalling {
			loads = []calls.LoadSummary{{Caller: calls.CallerOf(pod), Service: "shop/cart", LastOK: at(60)}}
		}
		targets := []explain.ProxylessTarget{{Pod: pod, Name: "cart:80"}}
		targets[0].Service = "shop/cart"
		targets[0].IsResolved = true
		m.findTargets(targets, loads, at(0))
		m.findTargets(targets, loads, at(60))
		targets[0].IsSuspect = true
		targets[0].HasNoPods = true
		if found := m.findTargets(targets, loads, at(80)); (len(found) == 1) != isCalling {
			t.Errorf("the client calls: %t, but there are %d findings", isCalling, len(found))
		}
	}
}

func newFinding(namespace string, i int, cause explain.Cause) finding {
	return finding{
		findingKey: findingKey{diagnosis.Subject{Namespace: namespace, Pod: "web"}, fmt.Sprint(i)},
		pod:        &nodecache.Pod{},
		patience:   patience,
		needsCause: true,
		explain:    func(context.Context) explain.Cause { return cause },
		raise:      func(explain.Cause) diagnosis.Problem { return diagnosis.TargetUnknown.Raise("target %d", i) },
	}
}

func TestOneNamespaceCannotDelayTheProblemOfAnother(t *testing.T) {
	var findings []finding
	for i := range 1000 {
		findings = append(findings, newFinding("greedy", i, explain.Cause{}))
	}
	findings = append(findings, newFinding("shop", 0, explain.Cause{Text: "no such Service"}))
	events := 0
	m := New(Options{Warn: func(*nodecache.Pod, diagnosis.Problem) { events++ }})
	for _, step := range []struct {
		now  time.Time
		want int
	}{{epoch, 0}, {epoch.Add(patience), 1}, {epoch.Add(time.Hour), 1}} {
		m.update(t.Context(), findings, step.now)
		if got := m.Problems(); len(got) != step.want || events != step.want {
			t.Errorf("after %s: %d Events and the problems %v, want %d", step.now.Sub(epoch), events, got, step.want)
		}
	}
	if len(m.states) != maxFindings+1 {
		t.Errorf("%d findings are kept", len(m.states))
	}
}

func TestEventOmitsOtherNamespaces(t *testing.T) {
	var event string
	m := New(Options{Warn: func(_ *nodecache.Pod, p diagnosis.Problem) { event = p.String() }})
	findings := []finding{newFinding("shop", 0, explain.Cause{Foreign: "did you mean db.bank?", ForeignAdvice: "dial db.bank"})}
	m.update(t.Context(), findings, epoch)
	m.update(t.Context(), findings, epoch.Add(patience))
	if p := m.Problems()[0].String(); event == "" || strings.Contains(event, "bank") || !strings.Contains(p, "dial db.bank") {
		t.Errorf("the Event is %q, and the problem %q", event, p)
	}
}

func TestRuleOnHeadersIsAProblemOnlyIfTheCallsHaveStopped(t *testing.T) {
	for name, test := range map[string]struct {
		isNew, workedBefore bool
		lastOK              float64 // 0 without calls; the routes change at 62
		want                int
	}{
		"calls stop":               {workedBefore: true, lastOK: 61, want: 1},
		"calls continue":           {workedBefore: true, lastOK: 75},
		"idle before":              {workedBefore: true},
		"new client without calls": {isNew: true, want: 1},
		"new client with a call":   {isNew: true, lastOK: 63},
		"older than the agent":     {},
	} {
		m := New(Options{})
		m.started = at(0)
		pod := &nodecache.Pod{Common: &nodecache.Common{}}
		if test.isNew {
			pod.Created = at(60)
		}
		var loads []calls.LoadSummary
		if test.lastOK > 0 {
			loads = []calls.LoadSummary{{Caller: calls.CallerOf(pod), Service: "shop/cart", LastOK: at(test.lastOK)}}
		}
		targets := []explain.ProxylessTarget{{Pod: pod, Name: "cart:80"}}
		targets[0].Service = "shop/cart"
		targets[0].IsResolved = true
		if test.workedBefore {
			m.findTargets(targets, loads, at(0))
			m.findTargets(targets, loads, at(60))
		}
		targets[0].IsSuspect = true
		targets[0].MayMatchOtherRule = true
		if found := m.findTargets(targets, loads, at(100)); len(found) != test.want {
			t.Errorf("%s: got %d findings, want %d", name, len(found), test.want)
		}
	}
}
