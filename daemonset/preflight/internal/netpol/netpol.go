// Package netpol works out how NetworkPolicies affect mTLS, which moves the connections to all ports of a pod to one
// port. Policies add up, and a connection needs both egress and ingress, so the unit of analysis is a pair of pods.
package netpol

import (
	"slices"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/fingerpost/fingerpost/internal/mtls"
)

// reading is a cluster under one interpretation of ipBlock.
type reading struct {
	policies   []*policy
	groups     []*group
	groupByKey map[string]*group
}

func newReading(policies []*networkingv1.NetworkPolicy, blocksMatchPods bool) *reading {
	c := &reading{groupByKey: map[string]*group{}}
	for _, p := range policies {
		c.policies = append(c.policies, parsePolicy(p, blocksMatchPods))
	}
	return c
}

// Effect describes how a policy and mTLS affect each other.
type Effect struct {
	Policy *networkingv1.NetworkPolicy
	// Blocking has the rules that need the mTLS port, sorted. They allow a connection that fails with mTLS.
	Blocking []Rule
	// Example is such a connection, if possible one that already uses mTLS.
	Example Connection
	// IfBlocksIgnorePods is set if the example fails only where an ipBlock matches no pods, as with Cilium.
	IfBlocksIgnorePods bool
	// Opened has the ports that the policies deny to some peer of this policy, but that the peer can reach through the
	// mTLS port once all blocking rules allow it. It is sorted.
	Opened []uint16
}

// Connection is a connection between two pods, which are given as NAMESPACE/NAME.
type Connection struct {
	From, To string
	Port     uint16
	HasTLS   bool // both pods already have mTLS
}

// effects returns an unsorted effect for each policy, in their original order.
func (c *reading) effects() []Effect {
	byPolicy := map[*policy]*Effect{}
	for _, p := range c.policies {
		byPolicy[p] = &Effect{Policy: p.NetworkPolicy}
	}
	for p := range c.pairs {
		p.addBlocking(byPolicy)
	}
	for p := range c.pairs {
		p.addOpened(byPolicy)
	}
	var effects []Effect
	for _, p := range c.policies {
		effects = append(effects, *byPolicy[p])
	}
	return effects
}

// pair is a client and a server.
type pair struct {
	from, to *group
	// gates has the rules that match the pair, for each end that is isolated. A connection needs one rule of each gate.
	gates [][]*rule
}

func (c *reading) pairs(yield func(pair) bool) {
	for _, to := range c.groups {
		for _, from := range c.groups {
			if from == to && to.size == 1 {
				continue
			}
			p := pair{from: from, to: to}
			if p.addGate(to, ingress, from) && p.addGate(from, egress, to) && !yield(p) {
				return
			}
		}
	}
}

// addGate adds the rules of one end. It returns false if that end denies all connections.
func (p *pair) addGate(end *group, direction string, other *group) bool {
	rules, isIsolated := end.rules[direction]
	var gate []*rule
	for _, r := range rules {
		if other.peerOf[r] {
			gate = append(gate, r)
		}
	}
	if len(gate) > 0 {
		p.gates = append(p.gates, gate)
	}
	return len(gate) > 0 || !isIsolated
}

// passes reports whether each gate has a rule that allows a connection.
func (p *pair) passes(allows func(*rule) bool) bool {
	return !slices.ContainsFunc(p.gates, func(gate []*rule) bool { return !slices.ContainsFunc(gate, allows) })
}

func (p *pair) allowing(port uint16) func(*rule) bool {
	return func(r *rule) bool { return r.hasPort(p.to, port) }
}

func (p *pair) addBlocking(effects map[*policy]*Effect) {
	for _, gate := range p.gates {
		if slices.ContainsFunc(gate, p.allowing(mtls.Port)) {
			continue
		}
		for _, r := range gate {
			i := slices.IndexFunc(p.to.ports, func(port uint16) bool {
				return r.hasPort(p.to, port) && p.passes(p.allowing(port))
			})
			if i < 0 {
				continue
			}
			e, hasTLS := effects[r.policy], p.from.hasTLS && p.to.hasTLS
			if len(e.Blocking) == 0 || hasTLS && !e.Example.HasTLS {
				e.Example = Connection{From: p.from.example, To: p.to.example, Port: p.to.ports[i], HasTLS: hasTLS}
			}
			e.Blocking = include(e.Blocking, r.Rule)
		}
	}
}

func (p *pair) addOpened(effects map[*policy]*Effect) {
	allowsTLS := func(r *rule) bool {
		return r.hasPort(p.to, mtls.Port) || slices.Contains(effects[r.policy].Blocking, r.Rule)
	}
	if !p.passes(allowsTLS) {
		return
	}
	rules := slices.Concat(p.gates...)
	for _, port := range p.to.ports {
		if p.passes(p.allowing(port)) {
			continue
		}
		for _, r := range rules {
			if e := effects[r.policy]; len(r.ports) > 0 && allowsTLS(r) {
				e.Opened = include(e.Opened, port)
			}
		}
	}
}

func include[T comparable](set []T, v T) []T {
	if slices.Contains(set, v) {
		return set
	}
	return append(set, v)
}
