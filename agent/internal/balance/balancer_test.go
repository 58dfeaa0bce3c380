package balance

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

const ms = time.Millisecond

// seeds is the number of simulations per case.
const seeds = 3

func TestOutliersAreDemotedAndRestored(t *testing.T) {
	slow := func(s *simulation, p *simPod) { p.serve = s.works(100 * ms) }
	failing := func(_ *simulation, p *simPod) { p.serve = fails }
	hanging := func(s *simulation, p *simPod) { p.serve = s.works(time.Hour) }
	flaky := func(s *simulation, p *simPod) {
		p.serve = func(method string) (time.Duration, Outcome) {
			if s.random.IntN(3) == 0 {
				return fails(method)
			}
			return s.works(10 * ms)(method)
		}
	}
	for name, c := range map[string]struct {
		pods, bad, local, callers int
		rate                      float64
		fault                     func(*simulation, *simPod)
		demoted, restored         time.Duration // the median of the seeds
	}{
		"slow":               {10, 1, 0, 1, 200, slow, 4 * time.Second, 25 * time.Second},
		"slow, few calls":    {10, 1, 0, 1, 25, slow, 4 * time.Second, 100 * time.Second},
		"slow, many calls":   {10, 1, 0, 1, 1000, slow, 4 * time.Second, 25 * time.Second},
		"slow, many callers": {10, 1, 0, 10, 70, slow, 4 * time.Second, time.Minute},
		"failing":            {10, 1, 0, 1, 200, failing, 3 * time.Second, 25 * time.Second},
		"hanging":            {10, 1, 0, 1, 200, hanging, 5 * time.Second, 25 * time.Second},
		"flaky":              {10, 1, 0, 1, 200, flaky, 5 * time.Second, time.Minute},
		"one of two":         {2, 1, 0, 1, 200, slow, 5 * time.Second, 25 * time.Second},
		"one of three":       {3, 1, 0, 1, 200, slow, 4 * time.Second, 25 * time.Second},
		"one of thirty":      {30, 1, 0, 1, 200, slow, 7 * time.Second, 30 * time.Second},
		"three slow":         {10, 3, 0, 1, 200, slow, 6 * time.Second, 30 * time.Second},
		"three failing":      {10, 3, 0, 1, 200, failing, 4 * time.Second, 30 * time.Second},
		"alone, slow":        {4, 1, 1, 1, 200, slow, 4 * time.Second, 25 * time.Second},
		"alone, failing":     {4, 1, 1, 1, 200, failing, 4 * time.Second, 25 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			var demoted, restored []time.Duration
			for seed := range uint64(seeds) {
				s := newSimulation(seed, c.pods, 10*ms, c.callers, c.rate)
				s.local = c.local
				s.run(5 * time.Second)
				for _, p := range s.pods[:c.bad] {
					c.fault(s, p)
				}
				want := []int{0, 1, 2}[:c.bad]
				demoted = append(demoted, s.until(time.Minute, func() bool { return len(s.demotedPods()) == c.bad }))
				share := shareOf(s.run(20*time.Second), 0)
				if got := s.demotedPods(); !slices.Equal(got, want) || share > 0.02 {
					t.Errorf("seed %d: pods %v are demoted, want %v; the first got %.3f of the calls", seed, got, want, share)
				}
				for _, p := range s.pods {
					p.serve = s.works(10 * ms)
				}
				restored = append(restored, s.until(10*time.Minute, func() bool { return len(s.demotedPods()) == 0 }))
			}
			t.Logf("demoted after %v, restored after %v", slices.Sorted(slices.Values(demoted)), slices.Sorted(slices.Values(restored)))
			if median(demoted) > c.demoted || median(restored) > c.restored {
				t.Errorf("want medians of at most %v and %v", c.demoted, c.restored)
			}
		})
	}
}

func TestNoPodIsDemotedUnlessItStandsOut(t *testing.T) {
	all := func(serve func(*simulation, int, string) (time.Duration, Outcome)) func(*simulation) {
		return func(s *simulation) {
			for i, p := range s.pods {
				p.serve = func(method string) (time.Duration, Outcome) { return serve(s, i, method) }
			}
		}
	}
	sometimes := func(percent int, d time.Duration, o Outcome) func(*simulation) {
		return all(func(s *simulation, _ int, method string) (time.Duration, Outcome) {
			if s.random.IntN(100) < percent {
				return d, o
			}
			return s.works(10 * ms)(method)
		})
	}
	serial := func(even, odd time.Duration) func(*simulation) {
		return func(s *simulation) {
			for i, p := range s.pods {
				p.serve, p.serial = s.works([]time.Duration{even, odd}[i%2]), true
			}
		}
	}
	for name, c := range map[string]struct {
		rate    float64
		updates int // 1 for the change to two choices
		change  func(*simulation)
	}{
		"healthy":             {200, 0, func(*simulation) {}},
		"all slow":            {200, 0, sometimes(100, 100*ms, Succeeded)},
		"all slow, few calls": {10, 0, sometimes(100, 100*ms, Succeeded)},
		"all fail":            {200, 0, sometimes(100, 0, Failed)},
		"all fail, few calls": {10, 0, sometimes(100, 0, Failed)},
		"all hang":            {200, 1, sometimes(100, time.Hour, Succeeded)},
		"some cache misses":   {200, 0, sometimes(20, 200*ms, Succeeded)},
		"some failures":       {500, 0, sometimes(2, 0, Failed)},
		"all overloaded":      {600, 1, serial(20*ms, 20*ms)},
		"unequal, 70% load":   {245, 0, serial(20*ms, 50*ms)},
		"unequal, 95% load":   {333, 0, serial(20*ms, 50*ms)},
		"one slow method": {200, 0, all(func(s *simulation, _ int, method string) (time.Duration, Outcome) {
			s.methods = []string{"/shop.Cart/Get", "/shop.Cart/List"}
			if method == "/shop.Cart/List" {
				return s.works(200 * ms)(method)
			}
			return s.works(10 * ms)(method)
		})},
		"pauses": {200, 0, all(func(s *simulation, pod int, method string) (time.Duration, Outcome) {
			work, _ := s.works(10 * ms)(method)
			return work + max(0, 200*ms-(s.now+time.Duration(pod)*400*ms)%(4*time.Second)), Succeeded
		})},
		"long streams on one pod": {50, 0, all(func(s *simulation, pod int, _ string) (time.Duration, Outcome) {
			s.methods = []string{"/shop.Cart/Watch"}
			return []time.Duration{900 * ms, 10 * ms}[min(pod, 1)], Succeeded
		})},
		"the caller's fault on one pod": {200, 0, all(func(_ *simulation, pod int, _ string) (time.Duration, Outcome) {
			return 10 * ms, []Outcome{Neutral, Succeeded}[min(pod, 1)]
		})},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(seeds) {
				s := newSimulation(seed, 10, 10*ms, 1, c.rate)
				s.run(5 * time.Second)
				c.change(s)
				if s.run(time.Minute); s.demotions > 0 || s.steps != c.updates {
					t.Errorf("seed %d: %d demotions and %d updates, %d choices", seed, s.demotions, s.steps, s.choices)
				}
			}
		})
	}
}

func TestAtMostAThirdIsDemoted(t *testing.T) {
	s := newSimulation(1, 10, 10*ms, 1, 200)
	for _, p := range s.pods[:4] {
		p.serve = fails
	}
	if s.run(20 * time.Second); len(s.demotedPods()) != 3 {
		t.Fatalf("demoted %v, want three pods", s.demotedPods())
	}
	s.pods, s.callers[0].inFlight = s.pods[:6], nil
	if s.run(2 * membersAge); len(s.demotedPods()) > 2 {
		t.Errorf("demoted %v of six pods, want at most two", s.demotedPods())
	}
}

func TestOnlyPodIsRestoredIfTheNextPriorityDisappears(t *testing.T) {
	s := newSimulation(1, 3, 10*ms, 1, 200)
	s.local = 1
	s.run(5 * time.Second)
	s.pods[0].serve = fails
	if s.run(5 * time.Second); len(s.demotedPods()) != 1 {
		t.Fatalf("demoted %v, want the first pod", s.demotedPods())
	}
	s.pods, s.local, s.callers[0].inFlight = s.pods[:1], 0, nil
	if s.run(2 * membersAge); len(s.demotedPods()) > 0 {
		t.Error("the only pod is still demoted")
	}
}

func TestReplacedPodIsNotDemoted(t *testing.T) {
	s := newSimulation(1, 10, 10*ms, 1, 200)
	s.pods[0].serve = fails
	s.run(5 * time.Second)
	s.pods[0].ID, s.pods[0].serve = "new", s.works(10*ms)
	if s.run(2 * membersAge); s.demotions != 1 || len(s.weights[poolID("shop")]) > 0 {
		t.Errorf("%d demotions, weights %v", s.demotions, s.weights)
	}
}

func TestDemotionEndsWithoutCalls(t *testing.T) {
	s := newSimulation(1, 10, 10*ms, 1, 200)
	s.pods[0].serve = fails
	s.run(5 * time.Second)
	s.callers = nil
	s.run(forgetPoolAfter + time.Minute)
	if s.demotions != 1 || len(s.demotedPods()) > 0 || len(s.pools)+len(s.sidecars)+len(s.members)+s.total > 0 {
		t.Errorf("%d demotions; left: %v, %d pools, %d sidecars", s.demotions, s.demotedPods(), len(s.pools), len(s.sidecars))
	}
	if percent := s.percents["shop/web-0"]; percent != 0 {
		t.Errorf("a silent sidecar samples %d%%", percent)
	}
}

func TestPodThatIsSlowUnderLoadBacksOff(t *testing.T) {
	s := newSimulation(1, 10, 10*ms, 1, 200)
	s.pods[0].serve = func(method string) (time.Duration, Outcome) {
		if w := s.weights[poolID("shop")][s.pods[0].ID]; w > 0 && w < 0.3 {
			return s.works(10 * ms)(method)
		}
		return s.works(100 * ms)(method)
	}
	s.run(10 * time.Minute)
	before := s.steps
	// Each attempt takes three updates.
	if s.run(10 * time.Minute); s.steps-before > 6 || s.steps == before {
		t.Errorf("%d updates in ten minutes, want one or two attempts to recover", s.steps-before)
	}
}

func TestDemotionEndsIfThePeersNeedThePod(t *testing.T) {
	s := newSimulation(1, 3, 10*ms, 1, 100)
	s.pods[0].serve = s.works(100 * ms)
	s.run(10 * time.Second)
	s.pools[poolID("shop")].demoted[0].demotion.notBefore = s.start.Add(maxBackoff)
	for _, p := range s.pods[1:] {
		p.serve = s.works(100 * ms)
	}
	if took := s.until(time.Minute, func() bool { return len(s.demotedPods()) == 0 }); took > 15*time.Second {
		t.Errorf("the pod was restored after %v", took)
	}
}

func TestPodWithoutStreamsGetsAtMostTwiceItsShare(t *testing.T) {
	for _, pods := range []int{3, 10, 30} {
		s := newSimulation(1, pods, 10*ms, 1, 200)
		for _, p := range s.pods[1:] {
			p.streams = 20
		}
		s.run(5 * time.Second)
		if share := shareOf(s.run(time.Minute), 0) * float64(pods); share > 2.2 || s.demotions > 0 {
			t.Errorf("one of %d pods got %.1f times its share; %d demotions", pods, share, s.demotions)
		}
	}
}

func TestOverloadedPodsFailNoMoreCallsThanWithTwoChoices(t *testing.T) {
	s := newSimulation(1, 10, 60*time.Millisecond, 1, 200)
	for _, p := range s.pods {
		p.serial = true
	}
	s.run(10 * time.Second)
	calls := s.run(3 * time.Minute)
	expired := slices.DeleteFunc(slices.Clone(calls), func(c simCall) bool { return c.outcome != TimedOut })
	if share := float64(len(expired)) / float64(len(calls)); share > 0.345 {
		t.Errorf("%.1f%% of the calls expired, want about 33%% as with two choices", 100*share)
	}
	if s.steps != 1 || s.demotions != 0 {
		t.Errorf("%d updates and %d demotions, want 1 and 0", s.steps, s.demotions)
	}

	s.callers[0].rate = 20
	if s.run(overloadTime + time.Minute); s.choices != 5 {
		t.Errorf("%d choices after the overload, want 5", s.choices)
	}
}

func TestOneHangingPodIsNoOverload(t *testing.T) {
	for _, pods := range []int{2, 3, 10} {
		s := newSimulation(1, pods, 10*time.Millisecond, 1, 200)
		s.pods[0].serve = s.works(time.Hour)
		if s.run(time.Minute); s.choices != 5 {
			t.Errorf("%d pods: %d choices, want 5", pods, s.choices)
		}
	}
}

func TestSamplesAreBoundedWhateverTheCallRate(t *testing.T) {
	for _, c := range []struct {
		callers int
		rate    float64
		// Per second: the samples, and the most changes of a percentage.
		want, updates int
	}{{1, 6000, 400, 0}, {110, 550, 44, 3}, {110, 55_000, 44, 35}} {
		s := newSimulation(1, 3, 0, c.callers, c.rate)
		s.choices = 1
		s.run(40 * time.Second) // a new sidecar reports all its calls at first, and pauses to make up for that
		before, updates := s.reported, s.samplingUpdates
		calls := len(s.run(20 * time.Second))
		if rate := (s.reported - before) / 20; rate > c.want*3/2 || rate < c.want/2 {
			t.Errorf("%d callers with %.0f calls a second sent %d samples a second", c.callers, c.rate, rate)
		}
		if rate := (s.samplingUpdates - updates) / 20; rate > c.updates {
			t.Errorf("%d callers with %.0f calls a second got %d updates a second", c.callers, c.rate, rate)
		}
		p := s.pools[poolID("shop")]
		if estimate := p.calls() / p.seconds(s.start.Add(s.now)) * 20; math.Abs(estimate/float64(calls)-1) > 0.3 {
			t.Errorf("%d callers: estimated %.0f calls, want about %d", c.callers, estimate, calls)
		}
	}
}

func TestForgedReportsAffectOnlyTheirNamespace(t *testing.T) {
	s := newSimulation(1, 10, 10*ms, 1, 200)
	for range 40 {
		var forged []Call
		for i := range 10_000 {
			call := Call{Cluster: "cart", Addr: s.pods[i%10].Addr, Method: s.methods[0], End: s.start.Add(s.now), Duration: ms}
			if call.Sampled = i%10 > 0; !call.Sampled {
				call.Outcome = Failed
			}
			call.Tapped = true
			forged = append(forged, call)
		}
		s.Observe("evil/web", forged...)
		s.run(batchTime)
	}
	if len(s.weights[poolID("evil")]) != 1 || len(s.demotedPods()) > 0 {
		t.Fatalf("weights: %v", s.weights)
	}
	if percent := s.percents["shop/web-0"]; percent < 15 {
		t.Errorf("the other namespace samples %d%%", percent)
	}
}

func TestReportNamesTheEvidence(t *testing.T) {
	s := newSimulation(1, 4, 10*ms, 1, 200)
	s.pods[0].serve = s.works(100 * ms)
	calls := s.run(50 * time.Second)
	pools := s.report(s.start.Add(s.now))
	if len(pools) != 1 || pools[0].Service != "shop/cart" || len(pools[0].Pods) != 4 {
		t.Fatalf("%+v", pools)
	}
	slow, healthy := pools[0].Pods[0], pools[0].Pods[1]
	d := slow.Demotion
	if d == nil || slow.Callee.Pod != "cart-0" || d.Reason != callstats.DemotedSlow || d.Pod.Slow < minBad ||
		d.Pod.MedianSeconds < 0.05 || d.Peers.MedianSeconds > 0.02 || d.Peers.Slow > 0 {
		t.Errorf("%+v: %+v", slow, d)
	}
	want := shareOf(calls, 1) * float64(len(calls))
	if healthy.Demotion != nil || math.Abs(healthy.Calls/want-1) > 0.1 || healthy.Latency.Quantile(0.5) > 0.025 {
		t.Errorf("%+v, want about %.0f calls", healthy, want)
	}
	if pools := s.report(s.start.Add(s.now + 2*time.Minute)); len(pools) != 1 || pools[0].Pods[1].Calls > 0 {
		t.Errorf("after two idle minutes: %+v", pools)
	}
}

func TestPodThatWasBrieflyNotReadyKeepsItsCalls(t *testing.T) {
	s := newSimulation(1, 2, 10*ms, 1, 20)
	s.run(25 * time.Second)
	both := s.pods
	s.pods = s.pods[:1]
	s.callers[0].rate, s.callers[0].inFlight = 1, nil
	s.run(membersAge + 5*time.Second)
	s.pods = both
	s.run(membersAge + 5*time.Second)
	pods := s.report(s.start.Add(s.now))[0].Pods
	if want := shareOf(s.calls, 1) * float64(len(s.calls)); len(pods) != 2 || math.Abs(pods[1].Calls/want-1) > 0.1 {
		t.Errorf("got %+v, want about %.0f calls to the second pod", pods, want)
	}

	s.pods = s.pods[:1]
	s.callers[0].inFlight = nil
	s.run(membersAge + 5*time.Second)
	s.run(2 * halfMinute)
	if s.report(s.start.Add(s.now)); len(s.pools[poolID("shop")].departed) > 0 {
		t.Error("the totals of a removed pod were kept for more than a minute")
	}
}
