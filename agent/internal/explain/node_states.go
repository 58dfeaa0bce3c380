package explain

import (
	"fmt"

	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/nodestatus"
)

// nodeStates are the nodes by name, as they are when a question is asked.
type nodeStates map[string]nodestatus.Node

// describe says of a node that it is lost, or that it answers though Kubernetes calls it NotReady; empty of other nodes.
func (ns nodeStates) describe(name string) string {
	n := ns[name]
	switch {
	case n.Agents == nodestatus.Lost:
		return fmt.Sprintf("%s: %s, and calls go there only if no other endpoint is left", ns.explainLost(name).cause, n.Reason)
	case n.IsHeld():
		return fmt.Sprintf("%s: calls go there if no other endpoint is ready; %s", name, n.Reason)
	}
	return ""
}

// explainLost returns the zero problem unless a node is lost.
func (ns nodeStates) explainLost(name string) problem {
	n := ns[name]
	if n.Agents != nodestatus.Lost {
		return problem{}
	}
	cause := fmt.Sprintf("node %s is lost", name)
	if n.AgentsSince != nil {
		cause += " since " + format.Age(*n.AgentsSince)
	}
	return problem{cause, fmt.Sprintf("start node %s again, or repair its network; if it is gone for good, delete it, so that its pods start elsewhere. kubectl fingerpost nodes %[1]s shows who misses it", name)}
}
