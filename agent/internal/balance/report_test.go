package balance

import (
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// simulate runs a scenario, and returns the first node's report.
func simulate(s scenario) (*agents, callstats.Pool) {
	a := runAgents(s)
	return a, a.nodes[0].report(a.time())[0]
}

func TestReportNamesTheEvidence(t *testing.T) {
	a, pool := simulate(usual(slower(1, 1, 10)).with(pods(4), func(s *scenario) { s.start, s.length = 0, 50 }))
	slow, healthy := pool.Pods[0], pool.Pods[1]
	d := slow.Demotion
	if d == nil || pool.Service != "shop/cart" || slow.Callee.Pod != "cart-0-0" || d.Reason != callstats.DemotedSlow ||
		d.Pod.Slow < 3 || d.Pod.MedianSeconds < 0.05 || d.Peers.MedianSeconds > 0.02 || d.Peers.Slow > d.Peers.Calls/10 {
		t.Errorf("%+v: %+v", slow, d)
	}
	if want := a.sim.received[1]; healthy.Demotion != nil || math.Abs(healthy.Calls/want-1) > 0.1 {
		t.Errorf("%+v, want about %.0f calls", healthy, want)
	}
	if pools := a.nodes[0].report(a.time().Add(2 * time.Minute)); len(pools) != 1 || pools[0].Pods[1].Calls > 0 {
		t.Errorf("after two idle minutes: %+v", pools)
	}
}

func TestReportedLatencyIsNotSkewedBySlowCalls(t *testing.T) {
	a, pool := simulate(usual().with(pods(2), longTail, counting(0, 110)))
	latency, samples := pool.Pods[0].Latency, 0.0
	for _, n := range latency.Buckets {
		samples += float64(n)
	}
	if got, want := latency.Seconds/samples, a.sim.meanWork()+hop; math.Abs(got/want-1) > 0.15 {
		t.Errorf("the mean latency is %.4f s, want about %.4f s", got, want)
	}
}

func TestReportExplainsWeightsWithoutAFault(t *testing.T) {
	for want, s := range map[string]scenario{
		callstats.WeightHealthy:   usual(),
		callstats.WeightCapacity:  usual(fault{first: 5, pods: 5, share: 1, factor: 1.8}).with(fromTheStart),
		callstats.WeightOtherZone: usual().with(localPods(3)),
		callstats.WeightSpillOver: usual().with(localPods(2), loaded(1, 0.3)),
		callstats.WeightStandby:   usual().with(func(s *scenario) { s.near = 1 }),
	} {
		_, pool := simulate(s)
		reasons := map[string]int{}
		for _, pod := range pool.Pods[5:] {
			reasons[pod.Weight.Reason]++
		}
		if reasons[want] < 3 {
			t.Errorf("the reasons of five pods are %v, want mostly %s", reasons, want)
		}
	}
}

func TestPodThatWasBrieflyNotReadyKeepsItsCalls(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		leaveFor := func(d time.Duration) {
			f.setPods(poolMembers(2))
			f.call("shop", 2, d, nil)
			f.setPods(poolMembers(3))
			f.call("shop", 2, 2*membersAge, nil)
		}
		f.call("shop", 3, 10*time.Second, nil)
		if leaveFor(2 * membersAge); f.pod(2).Calls != 100 {
			t.Errorf("got %+v, want 100 calls", f.pod(2))
		}
		if leaveFor(2 * halfMinute); f.pod(2).Calls > 0 {
			t.Error("the totals of a removed pod were kept for more than a minute")
		}
	})
}

func TestIdlePoolDoesNotReportADeletedPod(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.call("shop", 3, time.Second, nil)
		time.Sleep(3 * idleInterval)
		f.setPods(poolMembers(2))
		if pods := f.Pools(t.Context())[0].Pods; len(pods) != 2 {
			t.Errorf("got %+v, want two pods", pods)
		}
	})
}

func TestPodThatLeftIsReportedWhileItHasCalls(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.call("shop", 3, 10*time.Second, nil)
		f.setPods(poolMembers(2))
		f.call("shop", 2, 2*membersAge, nil)
		if departed := f.Pools(t.Context())[0].Departed; len(departed) != 1 || departed[0].Calls != 100 {
			t.Errorf("got %+v, want one pod with 100 calls", departed)
		}
		f.call("shop", 2, 2*halfMinute, nil)
		if departed := f.Pools(t.Context())[0].Departed; len(departed) > 0 {
			t.Errorf("a minute later: %+v", departed)
		}
	})
}

func TestPodsThatServeCallsOutsideTheirPoolAreMeasured(t *testing.T) {
	for want, state := range map[callstats.Absence]nodecache.PodState{
		callstats.AbsenceUnready:     nodecache.Absent,
		callstats.AbsenceTerminating: nodecache.Draining,
		callstats.AbsenceUnlisted:    nodecache.Serving,
	} {
		withFixture(t, 2, func(t *testing.T, f *fixture) {
			check := func(want callstats.Absence) {
				t.Helper()
				pool := f.Pools(t.Context())[0]
				if len(pool.Departed) != 2 || pool.Departed[0].Absence != want {
					t.Fatalf("got %+v, want two pods that are %s", pool.Departed, want)
				}
				if rate := pool.Departed[0].Calls / pool.Seconds; want != callstats.AbsenceRemoved && math.Abs(rate-10) > 0.5 {
					t.Errorf("a pod that is %s has %.1f calls per second, want 10", want, rate)
				}
			}
			f.call("shop", 2, 10*time.Second, nil)
			f.locked(func() {
				f.pods, f.running = [][]resources.PoolMember{}, map[netip.Addr]*nodecache.Pod{}
				for _, m := range poolMembers(2) {
					m.Pod.State = state
					f.running[m.Addr] = m.Pod
				}
			})
			f.call("shop", 2, 3*halfMinute, nil)
			check(want)
			f.locked(func() { clear(f.running) })
			time.Sleep(2 * servingTime)
			check(callstats.AbsenceRemoved)
		})
	}
}

func TestPodsAreNotRemovedWhenAdaptiveLoadBalancingEnds(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.call("shop", 2, 10*time.Second, nil)
		f.setPods()
		f.call("shop", 2, 2*membersAge, nil)
		if pools := f.Pools(t.Context()); len(pools) > 0 {
			t.Errorf("got %+v, want no pool", pools)
		}
	})
}

// A pod with a low weight gets few calls, so the evidence of one stall can last long.
func TestOneStallNeedsNoAttention(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.call("shop", 3, 20*time.Second, nil)
		f.call("shop", 3, 600*ms, first(func(c *Call) { c.Duration = 60 * ms }))
		f.call("shop", 3, 15*time.Second, first(func(c *Call) { c.Addr = podAddr(1, 0) }))
		if w := f.pod(0).Weight; w.Reason != callstats.WeightSlow || w.NeedsAttention() {
			t.Errorf("the weight is %s, and needs attention: %v", w.Describe(), w.NeedsAttention())
		}
	})
}

func TestLastingFaultNeedsAttentionWithoutADemotion(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.call("shop", 3, 20*time.Second, nil)
		calls := 0
		f.call("shop", 3, 15*time.Second, first(func(c *Call) {
			calls++
			if calls%3 == 0 {
				c.Duration = 19 * ms
			}
		}))
		if pod := f.pod(0); pod.Demotion != nil || pod.Weight.Reason != callstats.WeightSlow || !pod.Weight.NeedsAttention() {
			t.Errorf("the weight is %s, and needs attention: %v; demotion: %v", pod.Weight.Describe(), pod.Weight.NeedsAttention(), pod.Demotion)
		}
	})
}
