package endpoints

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
)

// zoneWithoutPods is the zone of the ClusterIP fallback while no pod is serving, and kube-proxy refuses connections.
// Envoy forgets an endpoint's ejection when its locality changes, so the fallback is usable again with the first pod.
const zoneWithoutPods = "no-pods"

// Planner plans the clusters of one namespace's clients on one node.
type Planner struct {
	Locality *Locality
	Steering Steering
	// UncertifiedSince is the creation time from which pods may lack a certificate, or zero if all have one.
	UncertifiedSince time.Time
}

// Plan decides how a kind of client calls a cluster. It does not modify the cluster.
func (pl Planner) Plan(c *Cluster, client Client) Plan {
	p := Plan{Ref: c.Ref, Settings: Settings{
		Policy:        c.Policy,
		AnyProtocol:   c.AnyProtocol,
		MostlyHTTP2:   c.MostlyHTTP2,
		ClosesCallers: c.ClosesCallers,
		IsUnready:     c.IsUnready,
		Refusal:       c.Refusal,
		IsDialedPod:   c.IsDialedPod,
		IsHeadless:    c.IsHeadless,
		HasSessions:   c.HasSessions,
		StreamLimit:   c.streamLimit(),
	}}
	if client == (Client{}) {
		p.ClusterIP = c.ClusterIP
	}
	es, picking := pl.Steering.apply(c, client)
	p.Bias = picking.Bias
	if len(es) > 0 && es[0].Host != "" {
		p.Host, p.LacksTLS = es[0].String(), client.TLS == Strict
		p.Groups = groupsOf([]Priority{{Endpoints: es[:1]}})
		return p
	}
	if c.HasOwnEndpoints(client) {
		es, p.LacksTLS = pl.secure(c, es, client.TLS)
	}
	if p.IsWeighted() && !picking.LeastBusy && picking.Choices > 0 && c.mayCompareAll(client) {
		p.Choices, picking.LeastBusy = picking.Choices, picking.CompareAll
		for i := range es { // a copy, since the cluster is steered
			if picking.CompareAll && es[i].Weight > ComparedWeight {
				es[i].Weight = 0
			}
		}
	}
	priorities := pl.Locality.Priorities(es)
	if picking.SpillOver {
		priorities = mergeTiers(priorities)
	}
	priorities = mergeDemoted(priorities)
	if client.Proxyless {
		p.planProxyless(priorities, picking.Weighing)
		p.AvoidsLeastRequest = picking.AvoidsLeastRequest
		if picking.NeedsReports { // equal weights make the picks random
			p.Weighing = max(p.Weighing, RoundRobinLibraries)
		}
		return p
	}
	p.Sticky = len(priorities) > 1 && priorities[1].IsLast()
	byEndpoint := p.IsWeighted() && !picking.LeastBusy
	for _, g := range groupsOf(priorities) {
		if g.SubZone == clustername.FallbackLocality && g.CallsDraining {
			g.Zone = zoneWithoutPods
		}
		if byEndpoint {
			p.Groups = append(p.Groups, pl.Locality.weighEndpoints(g, picking.Generation, HasRetryBudget(p.Policy))...)
		} else {
			p.Groups = append(p.Groups, weighGroups(g)...)
		}
	}
	return p
}

// secure returns the endpoints that an mTLS sidecar calls in place of es, and [Plan.LacksTLS].
func (pl Planner) secure(c *Cluster, es []Endpoint, caller TLSCaller) (called []Endpoint, lacksTLS bool) {
	switch {
	case c.Ref.Kind != clustername.Passthrough:
		called = caller.Endpoints(es, pl.UncertifiedSince)
		if c.failsOverOnErrors() {
			called = withoutDowngrade(called)
		}
		return called, len(called) == 0 && len(es) > 0 && !es[0].LastResort
	case caller.Callers() <= c.Tunneled:
		return []Endpoint{At(c.TunnelListener)}, false
	case caller == Strict: // otherwise a gRPC client could send plaintext by delaying its first bytes
		return nil, false
	}
	return es, false
}

// groupsOf returns a group for each priority.
func groupsOf(priorities []Priority) []Group {
	anyServing := slices.ContainsFunc(priorities, func(p Priority) bool { return !p.IsLast() && AnyServing(p.Endpoints) })
	groups := make([]Group, 0, len(priorities))
	for i, p := range priorities {
		g := Group{
			Priority:      uint32(i),
			Weight:        uint32(len(p.Endpoints)),
			Region:        p.Region,
			Zone:          p.Zone,
			SubZone:       p.Node,
			Endpoints:     p.Endpoints,
			IsLast:        p.IsLast(),
			CallsDraining: !anyServing && !p.Lost,
			tier:          p.tier,
		}
		switch { // a node name cannot contain a slash
		case p.Lost:
			g.SubZone = "unreachable/" + p.Node
		case p.tier == onStandby:
			g.SubZone = "standby/cluster"
		case p.IsLast():
			g.SubZone = clustername.FallbackLocality
		}
		groups = append(groups, g)
	}
	return groups
}
