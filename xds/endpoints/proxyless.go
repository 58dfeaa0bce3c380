package endpoints

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
)

// Weighing says which gRPC libraries apply the weights of a plan's groups. They then pick a pod at random, which makes
// queues longer than least request or round robin would.
type Weighing uint8

// The values of [Weighing].
const (
	NoLibraries Weighing = iota
	RoundRobinLibraries
	AllLibraries
	// AsSidecars applies the sidecars' weights. The pods with a full weight share a group, in which they keep least request
	// or round robin, but their load reports name no pod.
	AsSidecars
)

// ProxylessEndpoints is like [Target.Endpoints]. It has no fallback without pods, so that calls fail immediately, or if a
// pod would drop the connection.
func (t *Target) ProxylessEndpoints(service string) []Endpoint {
	es := t.Endpoints(service)
	refuses := func(e Endpoint) bool { return e.Pod.RefusesPlaintext(e.Addr.Port()) }
	if n := len(es) - 1; n >= 0 && es[n].LastResort && (n == 0 || slices.ContainsFunc(es, refuses)) {
		return es[:n]
	}
	return es
}

// planProxyless gives each pod its own group, so that load reports name it. Draining endpoints, which gRPC ignores, are
// left out.
func (p *Plan) planProxyless(priorities []Priority, weighing Weighing) {
	if weighing == AsSidecars {
		for _, g := range groupsOf(priorities) {
			p.Groups, p.Weighing = append(p.Groups, weighGroups(g)...), AllLibraries
		}
		return
	}
	var next uint32
	for _, g := range groupsOf(moveAvoided(priorities)) {
		priority := next
		for i, e := range g.Endpoints {
			if !e.IsServing() && !g.CallsDraining {
				continue
			}
			own := g
			own.Priority, own.Region, own.Zone, own.Endpoints = priority, "", "", g.Endpoints[i:i+1]
			own.Weight = e.groupWeight()
			if !e.LastResort {
				own.SubZone = clustername.PodLocality(e.Addr)
			}
			if p.Groups, next = append(p.Groups, own), priority+1; priority == 0 && own.Weight != p.Groups[0].Weight {
				p.Weighing = max(weighing, RoundRobinLibraries)
			}
		}
	}
}

// moveAvoided moves the avoided endpoints to a priority after the other pods on reachable nodes, if there are any.
func moveAvoided(priorities []Priority) []Priority {
	isAvoided := func(e Endpoint) bool { return e.Avoided }
	var kept []Priority
	avoided, rest, hasOthers := Priority{tier: elsewhere}, priorities, false
	for ; len(rest) > 0 && !rest[0].IsLast(); rest = rest[1:] {
		others, matching := splitOff(rest[0].Endpoints, isAvoided)
		if others[0].Avoided {
			matching = others
		} else {
			kept, hasOthers = append(kept, Priority{Endpoints: others, tier: rest[0].tier}), hasOthers || AnyServing(others)
		}
		avoided.Endpoints = append(avoided.Endpoints, matching...)
	}
	if !hasOthers || len(avoided.Endpoints) == 0 {
		return priorities
	}
	return append(append(kept, avoided), rest...)
}
