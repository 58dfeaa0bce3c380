package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/annotations"
)

// scenario is a load and a fault, with the results that Fingerpost must reach.
type scenario struct {
	name    string
	ways    []way // Fingerpost first
	virtual []virtualWay

	pods        int
	work        time.Duration     // time that a healthy pod needs for a call of median size
	workers     int               // of a healthy pod; 0 means unlimited
	keepExpired bool              // whether workers also serve calls whose deadline has passed
	localPods   int               // the first pods are in the callers' zone; 0 means that there are no zones
	reflection  bool              // whether the pods serve gRPC reflection
	annotations map[string]string // of the pods

	rate      float64 // calls per second, from all callers together
	sigma     float64 // of log-normal call sizes; 0 means uniform sizes
	listShare float64 // the share of calls to List; the others call Get
	agents    int
	peers     bool // whether the agents connect to each other
	sidecars  int  // per agent
	// simulated is the number of simulated sidecars on the first agent. They make no calls and only report them.
	simulated int
	proxyless proxylessClients

	// fault changes the behavior of pod i. It may be nil.
	fault func(i int, b *behavior)
	// The pods are healthy until faultStart, and calls count from settleTime later.
	faultStart, settleTime time.Duration
	// movesEvery is the interval at which the fault moves to the next pod. 0 means never.
	movesEvery time.Duration
	// healsAfter is the duration of the fault. If it is set, calls count from the end of the fault.
	healsAfter time.Duration
	// streams is the number of idle streams. If it is set, a new pod joins instead of a fault.
	streams int

	length time.Duration // for which calls count; 0 means long enough for a stable p99
	runs   int           // 0 means the value of -runs
	checks []check
}

func (s *scenario) callers() int          { return max(s.agents*s.sidecars, 1) }
func (s *scenario) isRemote(pod int) bool { return s.localPods > 0 && pod >= s.localPods }

func (s *scenario) hasWay(name string) bool {
	return slices.ContainsFunc(s.ways, func(w way) bool { return w.name == name }) ||
		slices.ContainsFunc(s.virtual, func(w virtualWay) bool { return w.name == name })
}

const (
	usualPods = 10
	usualWork = 10 * time.Millisecond
	usualRate = 200
	lowRate   = 25
	// slowdown is the factor by which a slow pod or method is slower.
	slowdown = 10
	// proxyHop is the latency in milliseconds that the model saves, because it runs in the caller.
	proxyHop = 2
	// noise is the factor by which a figure may exceed its baseline and still count as no worse.
	noise = 1.05
)

var (
	allWays          = []way{fingerpost, roundRobin, leastRequest, peakEWMAModel}
	withLeastRequest = []way{fingerpost, leastRequest}
	onlyFingerpost   = []way{fingerpost}
)

// An option changes a scenario. Options apply in order.
type option func(*scenario)

func newScenario(name string, ways []way, checks []check, options ...option) *scenario {
	s := &scenario{
		name: name, ways: ways, checks: checks,
		pods: usualPods, work: usualWork, rate: usualRate, listShare: 0.2, agents: 1, sidecars: 1,
		faultStart: 4 * time.Second, settleTime: 5 * time.Second,
	}
	for _, o := range options {
		o(s)
	}
	return s
}

func scenarios() []*scenario {
	var (
		p99NoWorse    = relative(p99, noise, leastRequest.name, 0)
		failedNoWorse = relative(failed, noise, leastRequest.name, 0)
		noneFail      = atMost(failed, 0)
		noDemotion    = atMost(demotions, 0)
		nearModel     = []check{relative(p99, 1.2, peakEWMAModel.name, proxyHop), noneFail, {figure: faultyShare}}
		fewFail       = []check{atMost(failed, 0.3), {figure: faultyShare}}
		noWorse       = []check{p99NoWorse, failedNoWorse}
		stable        = []check{p99NoWorse, failedNoWorse, noDemotion}
		evenShares    = []check{atMost(largestShare, 1.1)}
		// Where calls time out, the p99 of successful calls would omit the slowest calls.
		noWorseWithTimeouts = []check{relative(p99All, noise, leastRequest.name, 0), failedNoWorse}
		// Two random choices give a pod without streams 1.9 times its share.
		aboutTwice = []check{atMost(largestShare, 2.2)}
	)
	oneSlow, oneFails, allFail := slower(1, slowdown), failing(1, 1), failing(usualPods, 1)
	all := []*scenario{
		newScenario("healthy", allWays, []check{p99NoWorse, noneFail, noDemotion}),
		newScenario("ten-minutes", onlyFingerpost, []check{noDemotion}, tenMinutes),
		newScenario("ten-minutes/healthy", onlyFingerpost, evenShares, tenMinutes, logNormal),
		newScenario("ten-minutes/healthy-long-tail", onlyFingerpost, evenShares, tenMinutes, logNormal, longTail),
		newScenario("one-slow", allWays, nearModel, oneSlow),
		newScenario("few-calls", allWays, nearModel, oneSlow, fewCalls),
		newScenario("one-fails", allWays, append([]check{p99NoWorse}, fewFail...), oneFails),
		newScenario("one-hangs", allWays, append([]check{{figure: p99All}}, fewFail...), oneHangs),
		newScenario("unequal", allWays,
			[]check{relative(p99, 1, peakEWMAModel.name, proxyHop), noneFail, {figure: p99All}}, unequal),
		newScenario("pauses", allWays,
			[]check{relative(p99, 1.0/3, peakEWMAModel.name, proxyHop), noneFail, atMost(attempts, 1.1)}, pauses, hedging),
		newScenario("recovery/usual-rate", onlyFingerpost,
			[]check{atMost(recovery, 30), atLeast(demotions, 1)}, oneSlow, heals(20*time.Second, 45*time.Second)),
		newScenario("recovery/few-calls", onlyFingerpost,
			[]check{atMost(recovery, 120), atLeast(demotions, 1)}, oneSlow, fewCalls, heals(40*time.Second, 3*time.Minute)),
		newScenario("30-sidecars", onlyFingerpost,
			[]check{atMost(detection, 30), atMost(othersDemoted, 0), {figure: faultyShare}}, oneSlow, thirtySidecars),
		newScenario("all-overloaded", withLeastRequest, append([]check{noDemotion}, noWorseWithTimeouts...), allOverloaded),
		newScenario("all-fail", withLeastRequest,
			[]check{failedNoWorse, relative(attempts, noise, leastRequest.name, 0), noDemotion}, allFail),
		newScenario("slow-method/all-pods", withLeastRequest, stable, slowMethod(usualPods)),
		newScenario("slow-method/one-pod", withLeastRequest,
			[]check{p99NoWorse, failedNoWorse, atMost(demotions, 1)}, slowMethod(1)),
		newScenario("streams/no-reflection", withLeastRequest, aboutTwice, idleStreams),
		newScenario("streams/reflection", withLeastRequest, aboutTwice, idleStreams, withReflection),
		newScenario("1000-pods/50-fail", onlyFingerpost, []check{atMost(failed, 0.5), atMost(machineBusy, busyLimit)},
			thousandPods, logNormal, failing(50, 1), countedBetween(40*time.Second, 50*time.Second)),
	}
	for _, size := range []struct {
		name string
		option
	}{
		{"3-pods", func(s *scenario) { s.pods = 3 }},
		{"30-pods", func(s *scenario) { s.pods = 30 }},
		{"50-ms", func(s *scenario) { s.work = 50 * time.Millisecond }},
	} {
		for _, fault := range []struct {
			name string
			option
			checks []check
		}{
			{"one-slow", oneSlow, noWorse},
			{"one-fails", oneFails, noWorse},
			{"one-hangs", oneHangs, noWorseWithTimeouts},
			{"unequal", unequal, noWorse},
		} {
			name := fmt.Sprintf("%s/%s", size.name, fault.name)
			all = append(all, newScenario(name, withLeastRequest, fault.checks, size.option, fault.option))
		}
	}
	return slices.Concat(faultScenarios(), pauseScenarios(), all, proxylessScenarios(), cpuScenarios())
}

// inFirstPods returns a fault that affects only the first n pods.
func inFirstPods(n int, fault func(*behavior)) func(int, *behavior) {
	return func(i int, b *behavior) {
		if i < n {
			fault(b)
		}
	}
}

func oneHangs(s *scenario) { s.fault = inFirstPods(1, func(b *behavior) { b.work = time.Hour }) }

func slowMethod(pods int) option {
	return func(s *scenario) { s.fault = inFirstPods(pods, func(b *behavior) { b.slowList = true }) }
}

// unequal makes the pods serve one call at a time, alternately in 2 and 5 units of work, at 70% of their capacity.
func unequal(s *scenario) {
	work := func(i int) time.Duration { return s.work * time.Duration(2+i%2*3) }
	s.fault = func(i int, b *behavior) { b.work, b.workers = work(i), 1 }
	s.rate = 0
	for i := range s.pods {
		s.rate += 0.7 * s.capacity(work(i))
	}
}

// allOverloaded makes the pods serve one call at a time, at 120% of their capacity.
func allOverloaded(s *scenario) {
	s.fault = func(_ int, b *behavior) { b.work, b.workers = seconds(1.2*float64(s.pods)/s.rate), 1 }
}

// pauses stops the pods in turn, as garbage collections would.
func pauses(s *scenario) {
	const period = 4 * time.Second
	s.fault = func(i int, b *behavior) {
		b.pause, b.period, b.phase = 200*time.Millisecond, period, period*time.Duration(i)/time.Duration(s.pods)
	}
}

func hedging(s *scenario) {
	s.annotations = map[string]string{
		annotations.HedgeDelay:        (2 * s.work).String(),
		annotations.IdempotentMethods: getMethod[1:] + "," + listMethod[1:],
	}
}

func heals(after, length time.Duration) option {
	return func(s *scenario) { s.healsAfter, s.length = after, length }
}

// countedBetween counts the calls between two times since the start of the fault.
func countedBetween(from, to time.Duration) option {
	return func(s *scenario) { s.faultStart, s.settleTime, s.length = 5*time.Second, from, to-from }
}

func thousandPods(s *scenario)   { s.pods, s.rate = 1000, 150 }
func fewCalls(s *scenario)       { s.rate = lowRate }
func tenMinutes(s *scenario)     { s.length, s.runs = 10*time.Minute, 1 }
func idleStreams(s *scenario)    { s.streams = 20 * s.pods }
func withReflection(s *scenario) { s.reflection = true }
func thirtySidecars(s *scenario) {
	s.agents, s.sidecars, s.rate, s.length = 3, 10, 30*7, 35*time.Second
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// pauseScenarios have pauses and queues that are over before an agent could react. The baseline is an Envoy that
// compares the active requests of all pods.
func pauseScenarios() []*scenario {
	ways := []way{fingerpost, leastOfAll}
	counted := countedBetween(15*time.Second, 45*time.Second)
	checks := []check{
		relative(meanLatency, 1.1, leastOfAll.name, 0),
		{figure: p99, baseline: leastOfAll.name},
		atMost(machineBusy, busyLimit),
	}
	return []*scenario{
		newScenario("all-pause", ways, checks, logNormal, counted, allPause),
		newScenario("busy-long-tail", ways, checks, logNormal, counted, busyLongTail),
	}
}

// allPause stops each pod for 300 ms in every 6 s. The golden ratio spreads the phases, counted from the fault's start.
func allPause(s *scenario) {
	const pause, period = 300 * time.Millisecond, 6 * time.Second
	s.fault = func(i int, b *behavior) {
		b.pause, b.period, b.phase = pause, period, time.Duration(i)*period*618/1000-s.faultStart
	}
}

// busyLongTail makes the pods serve calls of very different sizes, one at a time, at 80% of their capacity.
func busyLongTail(s *scenario) {
	s.work, s.sigma, s.workers = 4*usualWork, 1, 1
	s.rate = 0.8 * float64(s.pods) * s.capacity(s.work)
}
