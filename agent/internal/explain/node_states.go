//go:build linux

package explain

import (
	"github.com/fingerpost/fingerpost/internal/cluster/nodestatus"
)

// nodeStates is a snapshot of node states, by node name.
type nodeStates map[string]nodestatus.Node

// describe returns a note on a node that is unreachable, or NotReady but reachable. It returns "" for other nodes.
func (ns nodeStates) describe(name string) phrase {
	n := ns[name]
	switch {
	case n.Agents == nodestatus.Lost:
		return phrasef("%s: %s; its pods receive calls only if no other endpoint is left",
			ns.explainLost(name).cause, plain(n.Reason))
	case n.IsHeld():
		return phrasef("%s: its pods receive calls only if no other endpoint is ready; %s", plain(name), plain(n.Reason))
	}
	return ""
}

// explainLost returns the problem with an unreachable node, or the zero problem for any other node.
func (ns nodeStates) explainLost(name string) problem {
	n := ns[name]
	if n.Agents != nodestatus.Lost {
		return problem{}
	}
	cause := phrasef("node %s is unreachable", plain(name))
	if n.AgentsSince != nil {
		cause += " since " + age(*n.AgentsSince)
	}
	return problem{
		cause,
		do("restart node %s or repair its network; if it was removed, delete the Node so that its pods are rescheduled. "+
			"%s shows which agents cannot reach it", plain(name), commandf("kubectl fingerpost nodes %s", plain(name))),
	}
}
