package liveness

import (
	"slices"
	"time"
)

// Status is one agent's view of the nodes.
type Status struct {
	// Isolated is set while so many nodes are silent that this agent is probably partitioned. It then marks no more
	// nodes as lost.
	Isolated bool
	Nodes    []NodeStatus // nodes with an agent, sorted by name
}

// NodeStatus is one agent's view of a node.
type NodeStatus struct {
	Node  string
	State State
	// Since is when the state last changed, or zero if it has not changed since the agent started.
	Since time.Time
	// Observers lists the nodes that observe this node, and Silent the subset that report it as silent. Both are
	// sorted.
	Observers, Silent []string
}

// Status returns the agent's view of all nodes.
func (v *View) Status(now time.Time) Status {
	s := Status{Isolated: v.Isolated(now), Nodes: make([]NodeStatus, 0, len(v.rings.nodes))}
	for n, node := range v.rings.nodes {
		status := NodeStatus{Node: node, State: v.State(node), Since: v.states[node].since}
		for _, o := range v.observersOf(nil, int32(n), false) {
			status.Observers = append(status.Observers, v.rings.nodes[o])
			if v.accuses(o, int32(n)) {
				status.Silent = append(status.Silent, v.rings.nodes[o])
			}
		}
		slices.Sort(status.Observers)
		slices.Sort(status.Silent)
		s.Nodes = append(s.Nodes, status)
	}
	return s
}
