package endpoints

import (
	"cmp"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// minGroupShare is the lowest share of an endpoint in its own group, at which retries still find it.
	minGroupShare = 0.002
	// The weights of an endpoint with a full share, as a locality and as an endpoint.
	fullGroupWeight, fullEndpointWeight = 1000, 1_000_000
	// dither is the largest fraction that [endpointWeights] adds to a weight.
	dither = 0.005
)

func (e *Endpoint) share() float64 { return float64(cmp.Or(e.Weight, 1)) }

// groupWeight returns what the endpoint adds to the weight of its group.
func (e *Endpoint) groupWeight() uint32 {
	return uint32(math.Round(fullGroupWeight * max(e.share(), minGroupShare)))
}

// endpointWeights returns [Group.EndpointWeights].
//
// The weights are dithered, for two reasons. With equal weights, Envoy would prefer an idle pod almost always, even if
// the pod is idle because it rejects calls. And Envoy restarts its schedule with each update, at a position that depends
// only on the weights, so a client that calls less often than it is updated would always call the same pod.
func endpointWeights(es []Endpoint, generation uint64) []uint32 {
	if len(es) < 2 {
		return nil
	}
	highest, members := 0.0, uint32(0)
	var addr [16]byte
	for i := range es {
		if e := &es[i]; e.IsServing() {
			addr = e.Addr.Addr().As16()
			highest, members = max(highest, e.share()), crc32.Update(members, crc32.IEEETable, addr[:])
		}
	}
	full := min(fullEndpointWeight, math.MaxInt32/float64(len(es))) // the sum must fit in 32 bits
	random := rand.NewPCG(uint64(members), generation)
	weights := make([]uint32, len(es))
	for i := range es {
		share := min(es[i].share()/cmp.Or(highest, 1), 1)
		weights[i] = uint32(math.Ceil(full * share))
		weights[i] += uint32(random.Uint64() % (1 + uint64(dither*float64(weights[i]))))
		// Any two endpoints may be the only healthy ones. In a large group that is too unlikely to matter, and a
		// small weight would be distorted.
		for i < 16 && weights[i] > 1000 && slices.Contains(weights[:i], weights[i]) {
			weights[i]++
		}
	}
	return weights
}

// weighEndpoints renders the weights of a priority as endpoint weights.
//
// The exception is an mTLS endpoint that hardly gets calls. If the other pods' applications stop, their sidecars are not
// ejected, so only retries lead to that endpoint. They would miss it once active requests had lowered its weight further.
// The same applies with a retry budget. A pod that fails quickly has no active requests, so it would attract much of a
// burst despite its weight, and the retries would exceed the budget.
// An endpoint whose weight may be due to its zone stays, so that active requests can spill calls to it.
func (l *Locality) weighEndpoints(g Group, generation uint64, hasRetryBudget bool) []Group {
	isRare := func(e Endpoint) bool { return (e.TLS || hasRetryBudget) && e.share() < 10*minGroupShare }
	byZone := slices.ContainsFunc(g.Endpoints, isRare) && l.WeighsZones(g.Endpoints)
	groups := separate(g, func(e Endpoint) bool { return isRare(e) && (e.Demoted || !byZone || l.IsInZone(e)) })
	groups[0].EndpointWeights = endpointWeights(groups[0].Endpoints, generation)
	return groups
}

// weighGroups renders the weights of a priority as group weights.
func weighGroups(g Group) []Group { return separate(g, func(e Endpoint) bool { return e.share() < 1 }) }

// separate moves each serving endpoint that matches to its own group, after the others. A client reconnects to an
// endpoint that changes its group.
func separate(g Group, matches func(Endpoint) bool) []Group {
	if len(g.Endpoints) < 2 || g.CallsDraining || !slices.ContainsFunc(g.Endpoints, matches) {
		return []Group{g}
	}
	var own []Group
	rest := g
	rest.Weight, rest.Endpoints = 0, make([]Endpoint, 0, len(g.Endpoints))
	for i, e := range g.Endpoints {
		weight := e.groupWeight()
		if e.IsServing() && matches(e) {
			own = append(own, Group{
				Priority:  g.Priority,
				Weight:    weight,
				SubZone:   clustername.WeightedLocality(e.Addr),
				Endpoints: g.Endpoints[i : i+1],
				tier:      g.tier,
			})
		} else if rest.Endpoints = append(rest.Endpoints, e); e.IsServing() {
			rest.Weight += weight
		}
	}
	if rest.Weight = max(rest.Weight, 1); len(rest.Endpoints) == 0 {
		return own
	}
	return append([]Group{rest}, own...)
}

// mergeDemoted merges a priority whose pods are all demoted into the next priority, if that has a better pod. Weights
// only apply within a priority.
func mergeDemoted(priorities []Priority) []Priority {
	isDemoted := func(e Endpoint) bool { return e.IsServing() && e.Demoted }
	isHealthy := func(e Endpoint) bool { return e.IsServing() && !e.Demoted }
	for i := len(priorities) - 2; i >= 0; i-- {
		es, next := priorities[i].Endpoints, &priorities[i+1]
		if !next.IsLast() && !slices.ContainsFunc(es, isHealthy) && slices.ContainsFunc(es, isDemoted) &&
			slices.ContainsFunc(next.Endpoints, isHealthy) {
			next.Endpoints = slices.Concat(next.Endpoints, es)
			priorities = slices.Delete(priorities, i, i+1)
		}
	}
	return priorities
}

// mergeTiers merges the priorities that differ only in their distance from the clients.
func mergeTiers(priorities []Priority) []Priority {
	for len(priorities) > 1 && !priorities[1].IsLast() && priorities[1].tier != onStandby {
		priorities[1].Endpoints = slices.Concat(priorities[0].Endpoints, priorities[1].Endpoints)
		priorities = priorities[1:]
	}
	return priorities
}

// HasRetryBudget reports whether a policy, which may be nil, sets a budget or retries calls that a server has started.
func HasRetryBudget(p *nodecache.Policy) bool {
	return p != nil && (p.RetryBudget != 0 || p.RetryOn != "" || p.HedgeDelay != 0)
}

// applyHashing prepares the endpoint for consistent hashing, if the policy selects it. p may be nil.
//
// A pod's address and port depend on the IP family, the Service port and mTLS, so its name is hashed instead. Session
// affinity keeps topology-aware routing, because callers need not agree on a pod.
func (e *Endpoint) applyHashing(p *nodecache.Policy) {
	if p.IsHashed() && e.Host == "" { // a DNS name is its cluster's only endpoint
		e.HashKey, e.Anywhere = e.Pod.Name, !p.Affinity
	}
}
