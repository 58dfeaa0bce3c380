package balance

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const ms = time.Millisecond

// fixture is a running Balancer that gets scripted calls, regardless of its weights.
type fixture struct {
	*Balancer
	t       *testing.T
	metrics *prometheus.Registry

	// mu guards the rest.
	mu       sync.Mutex
	pods     [][]resources.PoolMember
	running  map[netip.Addr]*nodecache.Pod
	weights  map[string]map[int]float64 // by namespace and pod
	findings map[string][]Finding       // by namespace
	percents map[string]int
	updates  int
	bias     float64
}

func withFixture(t *testing.T, pods int, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{
			t: t, metrics: prometheus.NewRegistry(), bias: resources.DefaultBias,
			weights: map[string]map[int]float64{}, findings: map[string][]Finding{}, percents: map[string]int{},
		}
		f.setPods(poolMembers(pods))
		f.Balancer = New(Options{
			PoolOf: func(namespace, _ string) (resources.PoolID, bool) { return poolID(namespace), true },
			Members: func(resources.PoolID) (pods [][]resources.PoolMember) {
				f.locked(func() { pods = f.pods })
				return pods
			},
			PodAt: func(addr netip.Addr) (pod *nodecache.Pod) {
				f.locked(func() { pod = f.running[addr] })
				return pod
			},
			IsStreaming: func(_ nodecache.OwnerKey, path string) bool { return path == "/shop.Cart/Watch" },
			Steer:       f.steer,
			SetSampling: func(pod string, percent int, _ time.Duration) {
				f.locked(func() { f.percents[pod] = percent })
			},
			Share:  func(id resources.PoolID, all []Finding) { f.locked(func() { f.findings[id.Namespace] = all }) },
			Logger: slog.New(slog.DiscardHandler), Metrics: f.metrics,
		})
		go f.Run(t.Context())
		test(t, f)
	})
}

func poolMembers(n int) (all []resources.PoolMember) {
	for pod := range n {
		all = append(all, poolMember(pod, 0))
	}
	return all
}

func (f *fixture) locked(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

func (f *fixture) setPods(priorities ...[]resources.PoolMember) {
	f.locked(func() { f.pods = priorities })
}

func (f *fixture) steer(id resources.PoolID, s *resources.Steering) {
	s, weights := cmp.Or(s, &resources.Steering{Bias: resources.DefaultBias}), map[int]float64{}
	for _, a := range s.Adjustments {
		if isValid := a.Weight >= minWeight && a.Weight < 1; !isValid {
			f.t.Errorf("published the weight %v", a.Weight)
		}
		weights[int(a.Member.Addr.As4()[3])] = a.Weight
	}
	f.locked(func() { f.weights[id.Namespace], f.bias, f.updates = weights, s.Bias, f.updates+1 })
}

// call makes a sidecar report ten calls per second to each of the first pods. change can make a call go wrong.
func (f *fixture) call(namespace string, pods int, d time.Duration, change func(pod int, c *Call)) {
	for range d / (100 * ms) {
		var calls []Call
		for pod := range pods {
			c := Call{Addr: podAddr(pod, 0), Method: simMethods[0], End: time.Now(), Duration: 10 * ms, Tapped: true}
			if change != nil {
				change(pod, &c)
			}
			c.Sampled = c.Outcome == Succeeded
			calls = append(calls, c)
		}
		f.Observe(namespace+"/web", calls...)
		time.Sleep(100 * ms)
	}
}

func first(change func(*Call)) func(int, *Call) {
	return func(pod int, c *Call) {
		if pod == 0 {
			change(c)
		}
	}
}

var firstFails = first(func(c *Call) { c.Outcome = Failed })

func (f *fixture) wantLowered(namespace string, want ...int) {
	f.t.Helper()
	synctest.Wait()
	f.locked(func() {
		if got := f.weights[namespace]; !slices.Equal(slices.Sorted(maps.Keys(got)), want) {
			f.t.Errorf("the weights for %s are %v, want lower weights for the pods %v", namespace, got, want)
		}
	})
}

func (f *fixture) pod(i int) callstats.PoolPod { return f.Pools(f.t.Context())[0].Pods[i] }

// gauge returns the number of demoted pods in the metrics.
func (f *fixture) gauge() (n float64) {
	families, _ := f.metrics.Gather()
	for _, family := range families {
		for _, m := range family.GetMetric() {
			n += m.GetGauge().GetValue()
		}
	}
	return n
}

func TestWhatCountsAgainstAPod(t *testing.T) {
	const healthy, failing, slow = callstats.WeightHealthy, callstats.WeightFailing, callstats.WeightSlow
	for name, c := range map[string]struct {
		change func(*Call)
		reason string
	}{
		"failures":            {func(c *Call) { c.Outcome = Failed }, failing},
		"timeouts":            {func(c *Call) { c.Outcome, c.Duration = TimedOut, time.Second }, failing},
		"rejections":          {func(c *Call) { c.Outcome, c.Status = Rejected, 16 }, callstats.WeightRejecting},
		"slow calls":          {func(c *Call) { c.Duration = 100 * ms }, slow},
		"lost hedges":         {func(c *Call) { c.Outcome, c.Duration, c.Hidden = Canceled, 50*ms, true }, slow},
		"failed streams":      {func(c *Call) { c.Outcome, c.LooksLikeStream = Failed, true }, failing},
		"endless durations":   {func(c *Call) { c.Duration = math.MaxInt64 }, slow},
		"a millisecond more":  {func(c *Call) { c.Duration += ms }, healthy},
		"quick cancellation":  {func(c *Call) { c.Outcome, c.Duration = Canceled, ms }, healthy},
		"the sidecar's limit": {func(c *Call) { c.Outcome = Neutral }, healthy},
		"long streams":        {func(c *Call) { c.Duration, c.LooksLikeStream = time.Minute, true }, healthy},
		"its own slow method": {func(c *Call) { c.Method, c.Duration = "/shop.Cart/Export", time.Second }, healthy},
		"its own bad method":  {func(c *Call) { c.Method, c.Outcome = "/shop.Cart/Export", Failed }, healthy},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 4, func(t *testing.T, f *fixture) {
				f.call("shop", 4, 2*time.Second, nil)
				f.call("shop", 4, 5*time.Second, first(c.change))
				pod, isBad := f.pod(0), c.reason != healthy
				if pod.Weight.Reason != c.reason || pod.Weight.Value < 0.05 != isBad || pod.Demotion != nil != isBad ||
					f.gauge() != oneIf(isBad) {
					t.Errorf("got %+v and %.0f demoted pods, want the reason %s", pod, f.gauge(), c.reason)
				}
				f.call("shop", 4, 30*time.Second, nil)
				f.wantLowered("shop")
			})
		})
	}
}

func TestStreamDurationsDoNotCount(t *testing.T) {
	withFixture(t, 4, func(_ *testing.T, f *fixture) {
		f.call("shop", 4, 5*time.Second, func(pod int, c *Call) {
			if c.Method, c.FirstResponse = "/shop.Cart/Watch", ms; pod == 0 {
				c.Duration, c.Outcome = 20*time.Second, Canceled
			}
		})
		f.wantLowered("shop")
	})
}

func TestExpiredStreamsAreFailuresUnlessAllExpire(t *testing.T) {
	for expiring, want := range map[int][]int{1: {0}, 3: {0, 1, 2}, 4: nil} {
		withFixture(t, 4, func(t *testing.T, f *fixture) {
			f.call("shop", 4, 10*time.Second, func(pod int, c *Call) {
				if c.Method, c.FirstResponse = "/shop.Cart/Watch", ms; pod < expiring {
					c.Duration, c.Outcome = time.Minute, TimedOut
				}
			})
			if f.wantLowered("shop", want...); f.pod(0).Failures > 0 != (want != nil) {
				t.Errorf("streams expire at %d pods, and the first has %v failures", expiring, f.pod(0).Failures)
			}
		})
	}
}

func TestWeightEndsWithItsPod(t *testing.T) {
	for name, after := range map[string][][]resources.PoolMember{
		"replaced":          {append(poolMembers(4)[1:], poolMember(0, 1))},
		"the only pod":      {poolMembers(1)},
		"steering disabled": nil,
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 4, func(t *testing.T, f *fixture) {
				f.call("shop", 4, 5*time.Second, firstFails)
				f.wantLowered("shop", 0)
				f.setPods(after...)
				f.call("shop", 4, 2*membersAge, firstFails)
				if f.wantLowered("shop"); f.gauge() > 0 {
					t.Error("the metrics still count the pod as demoted")
				}
			})
		})
	}
}

func TestEverythingExpiresWithoutCalls(t *testing.T) {
	withFixture(t, 4, func(t *testing.T, f *fixture) {
		f.call("shop", 4, 5*time.Second, firstFails)
		time.Sleep(5 * time.Minute)
		f.wantLowered("shop")
		time.Sleep(forgetPoolAfter)
		synctest.Wait()
		if len(f.pools)+len(f.sidecars)+len(f.members)+f.total+f.percents["shop/web"]+len(f.findings["shop"]) > 0 {
			t.Errorf("left: %v, %v, %v, %v, %v", f.pools, f.sidecars, f.members, f.percents, f.findings)
		}
	})
}

func TestForgedReportsAffectOnlyTheirNamespace(t *testing.T) {
	withFixture(t, 4, func(t *testing.T, f *fixture) {
		f.call("shop", 4, time.Second, nil)
		f.call("evil", 4, 5*time.Second, firstFails)
		f.wantLowered("evil", 0)
		for range 50 {
			f.Observe("evil/web", slices.Repeat([]Call{{Addr: podAddr(1, 0), End: time.Now(), Sampled: true}}, 10_000)...)
			f.call("shop", 4, 100*ms, nil)
		}
		f.wantLowered("shop")
		if len(f.findings["shop"]) > 0 || f.percents["shop/web"] < 50 {
			t.Errorf("the other namespace has the findings %v, and samples %d%%", f.findings["shop"], f.percents["shop/web"])
		}
	})
}

func TestMemoryAndUpdatesAreBounded(t *testing.T) {
	withFixture(t, 10, func(t *testing.T, f *fixture) {
		n := 0
		f.call("shop", 10, time.Minute, func(pod int, c *Call) {
			if n++; pod == 9 {
				c.Method = fmt.Sprint("/shop.Cart/Get", n)
			} else if pod == n/100%9 {
				c.Outcome = Failed
			}
		})
		synctest.Wait()
		if f.total > 12+maxMethods*methodSize || f.updates < 10 || f.updates > updateBurst+1+int(time.Minute/updateInterval) {
			t.Errorf("the pool has a size of %d, and was updated %d times", f.total, f.updates)
		}
	})
}

func TestFailingPodIsFoundAmongHundredsOfMethods(t *testing.T) {
	withFixture(t, 7, func(_ *testing.T, f *fixture) {
		n := 0
		f.call("shop", 7, 5*time.Second, func(pod int, c *Call) {
			n++
			c.Method, c.Duration = fmt.Sprint("/shop.Cart/Get", n%300), time.Duration(1+n%300%20)*ms
			firstFails(pod, c)
		})
		f.wantLowered("shop", 0)
	})
}

func TestPodsWithDifferentMethodsKeepTheirWeightsAndBias(t *testing.T) {
	withFixture(t, 4, func(t *testing.T, f *fixture) {
		f.call("shop", 12, 40*time.Second, func(pod int, c *Call) {
			if pod >= 4 {
				c.Addr, c.Method, c.Duration = podAddr(0, 0), "/shop.Canary/Get", 20*ms
			}
		})
		if f.wantLowered("shop"); f.bias != resources.DefaultBias {
			t.Errorf("the bias is %v", f.bias)
		}
	})
}

// The fixture checks each published weight.
func TestArbitraryReportsGiveValidWeights(t *testing.T) {
	withFixture(t, 6, func(t *testing.T, f *fixture) {
		random := rand.New(rand.NewPCG(1, 1))
		durations := []time.Duration{math.MinInt64, 0, 1, 10 * ms, time.Hour, math.MaxInt64}
		ends := []time.Time{{}, time.Now(), time.Unix(1<<40, 0)}
		for range 300 {
			members := poolMembers(random.IntN(7))
			for i := range members {
				members[i].Remote = random.IntN(3) == 0
			}
			f.setPods(slices.Collect(slices.Chunk(members, 1+random.IntN(8)))...)
			f.reportPods("shop", callstats.DemotedSlow, random.IntN(5), random.IntN(7))
			behaviors, noise := random.Perm(36), 1+random.IntN(2)
			f.call("shop", 6, time.Duration(random.IntN(10))*time.Second, func(pod int, c *Call) {
				b := behaviors[pod+random.IntN(noise)]
				c.Duration, c.Total, c.Outcome = durations[b%6], durations[b%5], Outcome(b/6*(b%2))
				c.End, c.Tapped, c.Hidden = ends[b%3], b%4 == 0, b%7 == 0
			})
			if _, err := json.Marshal(f.Pools(t.Context())); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestBriefFaultDoesNotOutliveTheReports(t *testing.T) {
	withFixture(t, 2, func(_ *testing.T, f *fixture) {
		f.call("shop", 2, 10*time.Second, nil)
		f.call("shop", 2, 300*ms, first(func(c *Call) { c.Duration = 50 * ms }))
		f.wantLowered("shop", 0)
		time.Sleep(2 * silenceTime)
		f.wantLowered("shop")
	})
}

// A peer that hangs or refuses connections reports no calls, and its load slows down the remaining pod.
func TestOnlyRespondingPodIsNotSlow(t *testing.T) {
	withFixture(t, 2, func(_ *testing.T, f *fixture) {
		f.call("shop", 2, 5*time.Second, nil)
		f.call("shop", 1, 15*time.Second, first(func(c *Call) { c.Duration = 100 * ms }))
		f.wantLowered("shop")
	})
}

func TestHugeServiceLeavesRoomForOtherNamespaces(t *testing.T) {
	b := &Balancer{members: map[string]int{}}
	b.account("ads", 2*maxMembers)
	if b.hasRoom("ads") || !b.hasRoom("shop") {
		t.Errorf("room for the namespace: %t, for another: %t", b.hasRoom("ads"), b.hasRoom("shop"))
	}
}

func TestPodThatFailsEveryCallStaysAvoidedWhenItsPeerSlowsDown(t *testing.T) {
	for _, lateCalls := range []int{0, 20} {
		withFixture(t, 2, func(t *testing.T, f *fixture) {
			f.call("shop", 2, 5*time.Second, nil)
			late := Call{Addr: podAddr(0, 0), Method: simMethods[0], End: time.Now(), Duration: 10 * ms, Sampled: true, Tapped: true}
			time.Sleep(100 * ms)
			f.call("shop", 2, 300*ms, firstFails)
			f.Observe("shop/web", slices.Repeat([]Call{late}, lateCalls)...)
			f.call("shop", 2, 2*time.Second, func(pod int, c *Call) {
				firstFails(pod, c)
				if pod == 1 {
					c.Duration = time.Second
				}
			})
			if weight := f.pod(0).Weight.Value; weight > 0.05 {
				t.Errorf("with %d late reports of earlier calls, the failing pod has the weight %.2f", lateCalls, weight)
			}
		})
	}
}
