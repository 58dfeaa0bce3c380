package balance

import (
	"cmp"
	"sync"

	"github.com/fingerpost/fingerpost/internal/testing/lbmodel"
)

// baselines are the results of the other algorithms for the same requests. Those that few tests need run on first use.
type baselines struct {
	roundRobin             result
	leastRequest, peakEWMA func() result
}

func runBaselines(sc scenario, requests []request) baselines {
	lazily := func(model lbmodel.Model) func() result {
		// Keeping the requests of all scenarios would take too much memory.
		return sync.OnceValue(func() result { return runModel(sc, sc.requests(), model) })
	}
	return baselines{
		roundRobin:   runRoundRobin(sc, requests),
		leastRequest: lazily(lbmodel.LeastRequest(2)),
		peakEWMA:     lazily(lbmodel.PeakEWMA),
	}
}

// runRoundRobin keeps the scenario's slow start, which only Envoy's scheduler has.
func runRoundRobin(sc scenario, requests []request) result {
	if sc.slowStart == 0 {
		return runModel(sc, requests, lbmodel.RoundRobin)
	}
	s := newSimulation(sc)
	s.algorithm = newEnvoys(s, 0, 0)
	return s.run(requests)
}

func runModel(sc scenario, requests []request, model lbmodel.Model) result {
	s := newSimulation(sc)
	p := &pickers{sim: s}
	for range s.active {
		p.bySidecar = append(p.bySidecar, model(cmp.Or(s.near, s.ready), s.random))
	}
	s.algorithm = p
	return s.run(requests)
}

// pickers is the algorithm of a baseline model. It calls only the first priority, and idle streams do not affect it.
type pickers struct {
	sim       *simulation
	bySidecar []lbmodel.Picker
}

func (p *pickers) pick(sidecar int) int { return p.bySidecar[sidecar].Pick(toDuration(p.sim.now)) }

func (p *pickers) done(a *attempt) {
	for ; a != nil; a = a.previous {
		if a.generation == p.sim.servers[a.pod].generation {
			p.bySidecar[a.sidecar].Finish(toDuration(p.sim.now), a.pod, toDuration(a.ended-a.began), a.result == Succeeded)
		}
	}
}

func (p *pickers) replace(pod int) {
	for _, picker := range p.bySidecar {
		if pod < cmp.Or(p.sim.near, p.sim.ready) {
			picker.Add(toDuration(p.sim.now), pod)
		} else if p.sim.near == 0 {
			picker.Remove(pod)
		}
	}
}
