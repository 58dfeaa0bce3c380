package main

import (
	"math/rand/v2"
	"slices"
	"sort"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/lbmodel"
)

// virtualWay is a model of a load balancer that replays a trial's calls in virtual time.
type virtualWay struct {
	name     string
	model    lbmodel.Model
	realTime way // runs beside the model with -real-time
}

var (
	virtualPeakEWMA     = virtualWay{"virtual-peak-ewma", lbmodel.TunedPeakEWMA, tunedPeakEWMAModel}
	virtualLeastRequest = virtualWay{"virtual-least-request", lbmodel.TunedLeastRequest(2), tunedLeastRequest}
	virtualRoundRobin   = virtualWay{"virtual-round-robin", lbmodel.RoundRobin, roundRobin}
	virtualWays         = []virtualWay{virtualPeakEWMA, virtualLeastRequest, virtualRoundRobin}
)

func (s *scenario) hasVirtual() bool { return len(s.virtual) > 0 }

// addRealTimeWays adds the counterpart of each virtual way, to check the models.
func (s *scenario) addRealTimeWays() {
	for _, v := range s.virtual {
		if !s.hasWay(v.realTime.name) {
			s.ways = append(slices.Clip(s.ways), v.realTime)
		}
	}
}

// probeRate is the calls per second that measure the proxy hop.
const probeRate = 25

// hopProbe returns the scenario that measures the proxy hop during a trial of s: a plain Envoy calls a healthy pod.
func (s *scenario) hopProbe() *scenario {
	return newScenario(s.name+"/hop", []way{roundRobin}, nil, func(probe *scenario) {
		probe.pods, probe.rate, probe.sigma = 1, probeRate, usualSigma
	})
}

// hops holds the calls of a hop probe, in order.
type hops []outcome

// at returns the time that the next call of the probe spent outside its pod. A stall of the machine therefore delays
// virtual calls as it delays real calls.
func (h hops) at(now time.Duration) time.Duration {
	o := h[sort.Search(len(h)-1, func(i int) bool { return h[i].at >= now })]
	return max(0, o.latency-time.Duration(o.size*float64(usualWork)))
}

func (h hops) median() time.Duration {
	var all []time.Duration
	for _, o := range h {
		all = append(all, h.at(o.at))
	}
	return median(all)
}

// figures returns the medians of several replays, so that a target depends little on the model's random choices.
func (w virtualWay) figures(t *trial, calls []call, h hops) map[figure]float64 {
	const replays = 5
	values := map[figure][]float64{}
	for i := range uint64(replays) {
		for f, value := range w.replay(t, calls, h, rand.New(rand.NewPCG(uint64(t.number), i))) {
			values[f] = append(values[f], value)
		}
	}
	figures := map[figure]float64{}
	for f := range values {
		figures[f] = quantile(values[f], 0.5)
	}
	return figures
}

func (w virtualWay) replay(t *trial, calls []call, h hops, random *rand.Rand) map[figure]float64 {
	s := t.scenario
	pods, pickers := make([]podQueue, s.pods), make([]lbmodel.Picker, s.callers())
	for i := range pods {
		pods[i] = podQueue{scenario: s, index: i, random: random}
	}
	for i := range pickers {
		pickers[i] = w.model(s.pods, random)
	}
	type pending struct {
		at     time.Duration
		finish func()
	}
	var inFlight []pending // sorted by time
	outcomes := make([]outcome, len(calls))
	for n, c := range calls {
		for ; len(inFlight) > 0 && inFlight[0].at <= c.at; inFlight = inFlight[1:] {
			inFlight[0].finish()
		}
		client, cost, deadline := pickers[c.caller%len(pickers)], h.at(c.at), c.at+callDeadline
		pod := client.Pick(c.at)
		done, ok := pods[pod].serve(c, deadline)
		ok = ok && done+cost < deadline
		outcomes[n] = outcome{call: c, latency: min(done+cost, deadline) - c.at, ok: ok}

		seen := min(done+cost/2, deadline) // a proxy sees only the upstream half of the hop
		i := sort.Search(len(inFlight), func(i int) bool { return inFlight[i].at > seen })
		inFlight = slices.Insert(inFlight, i, pending{seen, func() { client.Finish(seen, pod, seen-c.at, ok) }})
	}
	var arrivals [][]time.Duration
	for i := range pods {
		arrivals = append(arrivals, pods[i].arrivalsSince(t.counted))
	}
	return t.callFigures(outcomes, arrivals)
}
