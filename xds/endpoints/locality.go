package endpoints

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/internal/priorities"
)

// Locality implements topology-aware routing for the clients on one node.
type Locality struct {
	Default  nodecache.Locality // policy for pods that do not set one
	Node     string             // the clients' node; empty if unknown
	Location nodecache.NodeLocation
}

// Priority is a set of endpoints that share the calls while any of them is reachable.
type Priority struct {
	// The topology that the endpoints share with the clients, if any.
	Region, Zone, Node string
	Endpoints          []Endpoint
	// Lost is set if the endpoints are on unreachable nodes and other endpoints exist.
	Lost bool

	tier tier
}

// IsLast reports whether the priority receives calls only if all pods on reachable nodes fail.
func (p Priority) IsLast() bool { return p.Lost || p.Endpoints[0].LastResort }

// tier is an endpoint's topological distance from the clients.
type tier uint8

const (
	onNode tier = iota
	inZone
	inRegion
	elsewhere
	onStandby // in a cluster that is not preferred

	numTiers = iota
)

// The priorities of a plan must fit the limit: the tiers, the tiers on unreachable nodes except onStandby, and the
// ClusterIP fallback.
const _ uint = priorities.Max - 2*numTiers

// order is the effective locality policy of a cluster.
type order struct {
	policy nodecache.Locality
	differ bool // the pods have different policies
	// byNode and byZone are set if no pod has a policy and EndpointSlice topology hints apply instead. Kubernetes
	// derives the hints from the Service's trafficDistribution.
	byNode, byZone bool
}

func (o order) byHints() bool { return o.byNode || o.byZone }

// isEven reports whether all tiers share one priority.
func (o order) isEven() bool { return !o.byHints() && (!needsLocation(o.policy) || o.isAuto()) }

func (o order) isAuto() bool { return !o.byHints() && o.policy == nodecache.LocalityAuto }

func needsLocation(p nodecache.Locality) bool {
	return p == nodecache.LocalityAuto || p == nodecache.LocalityZone || p == nodecache.LocalityNode
}

// restriction is higher for policies that prefer closer endpoints.
func restriction(p nodecache.Locality) int {
	return slices.Index([]nodecache.Locality{
		nodecache.LocalityEven, nodecache.LocalityCluster, nodecache.LocalityAuto, nodecache.LocalityZone, nodecache.LocalityNode,
	}, p)
}

// policyOf returns the policy of an endpoint.
func (l *Locality) policyOf(e Endpoint) nodecache.Locality { return cmp.Or(e.Pod.Locality, l.Default) }

// callable returns the serving endpoints, or all endpoints if none is serving.
func callable(es []Endpoint) []Endpoint {
	isDraining := func(e Endpoint) bool { return !e.IsServing() }
	if !slices.ContainsFunc(es, isDraining) || !AnyServing(es) {
		return es
	}
	return slices.DeleteFunc(slices.Clone(es), isDraining)
}

// order returns the effective policy for a cluster's endpoints. If the policies of callable endpoints differ, for
// example during a rollout that changes the annotation, the least restrictive policy wins, because it spreads load most
// evenly.
func (l *Locality) order(es []Endpoint) (o order) {
	if len(es) > 0 && es[0].Anywhere {
		return order{policy: nodecache.LocalityEven}
	}
	es, annotated := callable(es), false
	for _, e := range es {
		p := l.policyOf(e)
		annotated = annotated || e.Pod.Locality != nodecache.LocalityDefault
		o.differ = o.differ || o.policy != nodecache.LocalityDefault && p != o.policy
		if o.policy == nodecache.LocalityDefault || restriction(p) < restriction(o.policy) {
			o.policy = p
		}
	}
	o.policy = cmp.Or(o.policy, l.Default)
	if !annotated && AnyServing(es) {
		o.byNode, o.byZone = l.followsHints(es)
	}
	return o
}

// followsHints reports whether node hints and zone hints apply. As in kube-proxy's topologyModeFromHints, every
// endpoint must have such a hint, and at least one hint must name the clients' node or zone.
func (l *Locality) followsHints(es []Endpoint) (byNode, byZone bool) {
	allNodes, allZones := true, true
	for _, e := range es {
		if e.Hints == nil {
			return false, false
		}
		allNodes, allZones = allNodes && len(e.Hints.Nodes) > 0, allZones && len(e.Hints.Zones) > 0
		byNode = byNode || l.Node != "" && slices.Contains(e.Hints.Nodes, l.Node)
		byZone = byZone || l.Location.Zone != "" && slices.Contains(e.Hints.Zones, l.Location.Zone)
	}
	return byNode && allNodes, byZone && allZones
}

// lacksZone reports whether the policy cannot be applied because the node's zone is unknown.
func (l *Locality) lacksZone(o order) bool {
	return (o.policy == nodecache.LocalityZone || o.isAuto()) && l.Location.Zone == "" && !o.byHints()
}

// IsInZone reports whether an endpoint is known to be in the clients' zone.
func (l *Locality) IsInZone(e Endpoint) bool { return l.tier(order{}, e) == inZone }

// WeighsZones reports whether the load balancer should prefer the clients' zone among the endpoints of a cluster.
func (l *Locality) WeighsZones(es []Endpoint) bool {
	es, _ = withoutLost(slices.DeleteFunc(slices.Clone(es), func(e Endpoint) bool { return e.LastResort }))
	es, _ = l.splitStandby(es)
	o := l.order(es)
	return o.isAuto() && !l.lacksZone(o) && slices.ContainsFunc(callable(es), l.IsInZone)
}

// tier returns an endpoint's tier.
func (l *Locality) tier(o order, e Endpoint) tier {
	if o.byHints() {
		switch {
		case e.Hints == nil:
		case o.byNode && slices.Contains(e.Hints.Nodes, l.Node):
			return onNode
		case l.Location.Zone != "" && slices.Contains(e.Hints.Zones, l.Location.Zone):
			return inZone
		}
		return elsewhere
	}
	sameNode := l.Node != "" && e.Node == l.Node
	switch {
	case sameNode && o.policy == nodecache.LocalityNode:
		return onNode
	case sameNode, l.Location.Zone != "" && e.Zone == l.Location.Zone:
		return inZone
	case slices.Contains(l.Location.Near, e.Zone):
		return inRegion
	}
	return elsewhere
}

// DependsOnLocation reports whether any endpoint requests topology-aware routing, through its pod's policy or topology
// hints.
func DependsOnLocation(es []Endpoint) bool {
	return slices.ContainsFunc(es, func(e Endpoint) bool { return e.Hints != nil || needsLocation(e.Pod.Locality) })
}

// Priorities groups the endpoints in failover order.
//
// A draining endpoint stays in its tier. Envoy excludes it when computing a priority's health and gRPC ignores it, so
// it does not affect failover (verified with Envoy 1.40). Endpoints on unreachable nodes come after all others and do
// not affect their order. The ClusterIP fallback has its own priority.
func (l *Locality) Priorities(es []Endpoint) []Priority {
	if n := len(es) - 1; n >= 0 && es[n].LastResort {
		return append(l.Priorities(es[:n]), Priority{Endpoints: es[n:], tier: elsewhere})
	}
	es, lost := withoutLost(es)
	es, standby := l.splitStandby(es)
	o := l.order(es)
	ps := l.prioritiesBy(o, es)
	if len(standby) > 0 {
		ps = append(ps, Priority{Endpoints: standby, tier: onStandby})
	}
	for _, p := range l.prioritiesBy(o, lost) {
		p.Lost = true
		ps = append(ps, p)
	}
	return ps
}

// prioritiesBy groups the endpoints by tier.
func (l *Locality) prioritiesBy(o order, es []Endpoint) []Priority {
	if len(es) == 0 {
		return nil
	}
	if o.isEven() || l.lacksZone(o) {
		return []Priority{{Endpoints: es, tier: elsewhere}}
	}
	var byTier [numTiers][]Endpoint
	for _, e := range es {
		t := l.tier(o, e)
		byTier[t] = append(byTier[t], e)
	}
	var ps []Priority
	for t, es := range byTier {
		if len(es) == 0 {
			continue
		}
		p := Priority{Endpoints: es, tier: tier(t)}
		if p.tier <= inRegion {
			p.Region = l.Location.Region
		}
		if p.tier <= inZone {
			p.Zone = l.Location.Zone
		}
		if p.tier == onNode {
			p.Node = l.Node
		}
		ps = append(ps, p)
	}
	return ps
}

// Describe returns a one-line summary of how calls are balanced across the endpoints, or "" if there are none.
func (l *Locality) Describe(es []Endpoint) string {
	es, lost := withoutLost(es)
	if len(es) == 0 {
		return ""
	}
	es, standby := l.splitStandby(callable(es))
	o := l.order(es)
	text := o.policy.String() + ", " + l.describeSource(o, es)
	switch {
	case o.byHints():
		text = "EndpointSlice hints (trafficDistribution)"
	case l.lacksZone(o):
		text += fmt.Sprintf(", falling back to even because the zone of node %q is unknown", l.Node)
	case o.policy == nodecache.LocalityNode && l.Location.Zone == "":
		text += fmt.Sprintf(", ignoring zones because the zone of node %q is unknown", l.Node)
	}
	ps := Planner{Locality: l}.Plan(&Cluster{Endpoints: es}, Client{}).Groups // one per priority, without steering
	switch first := ps[0]; {
	case l.WeighsZones(es):
		near := len(es) - len(slices.DeleteFunc(slices.Clone(es), l.IsInZone))
		text += fmt.Sprintf(": adaptive load balancing prefers %d of %s, %s, unless the others are faster",
			near, format.Plural(len(es), "endpoint"), l.describeTier(inZone))
	case o.isEven() || l.lacksZone(o):
		text += ": calls are balanced across " + format.Plural(len(es), "endpoint")
	case len(ps) == 1:
		text += fmt.Sprintf(": all %d endpoints are %s and share the calls", len(es), l.describeTier(first.tier))
	default:
		text += fmt.Sprintf(": %d of %d endpoints, %s, receive all calls", len(first.Endpoints), len(es), l.describeTier(first.tier))
		var then []string
		for _, p := range ps[1:] {
			then = append(then, fmt.Sprintf("%d %s", len(p.Endpoints), l.describeTier(p.tier)))
		}
		text += "; failover to " + strings.Join(then, ", then ")
	}
	if len(standby) > 0 {
		where := "this cluster"
		if standby[0].Remote {
			where = "other clusters"
		}
		text += fmt.Sprintf("; failover to %d in %s", len(standby), where)
	}
	if len(lost) > 0 {
		text += fmt.Sprintf("; %d on unreachable nodes are used only if all others fail", len(lost))
	}
	return text
}

// describeSource describes where the policy comes from.
func (l *Locality) describeSource(o order, es []Endpoint) string {
	if o.differ {
		var policies []string
		for _, e := range es {
			policies = append(policies, l.policyOf(e).String())
		}
		slices.Sort(policies)
		return fmt.Sprintf("the least restrictive of the pods' policies (%s)", strings.Join(slices.Compact(policies), " and "))
	}
	if slices.ContainsFunc(es, func(e Endpoint) bool { return e.Pod.Locality == o.policy }) {
		return "set by annotation"
	}
	return "the agent's default"
}

func (l *Locality) describeTier(t tier) string {
	return [numTiers]string{
		onNode: "on node " + l.Node, inZone: "in zone " + cmp.Or(l.Location.Zone, "of node "+l.Node),
		inRegion: "in region " + l.Location.Region, elsewhere: "elsewhere",
	}[t]
}
