package kube

import (
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

// NodesOf returns the sorted names of the nodes that run a pod of the namespace. Finished pods do not count.
func (s *Store) NodesOf(namespace string) []string {
	nodes := map[string]bool{}
	s.mu.RLock()
	for p := range s.pods.ByNamespace(namespace) {
		if p.Node != "" && p.Reason != podrecord.ReasonSucceeded && p.Reason != podrecord.ReasonFailed {
			nodes[p.Node] = true
		}
	}
	s.mu.RUnlock()
	return slices.Sorted(maps.Keys(nodes))
}

// SetAgentNamespace sets the namespace of the agents' pods. It must be called before the store is used.
func (s *Store) SetAgentNamespace(namespace string) { s.agentNamespace = namespace }

// isAgent reports whether a pod is an agent that has not finished.
func (s *Store) isAgent(r *podrecord.Pod) bool {
	return r.IsAgent() && r.Namespace == s.agentNamespace && r.Node != "" &&
		r.Reason != ReasonSucceeded && r.Reason != ReasonFailed
}

// AgentCoverage returns the sorted nodes that have a Ready agent, and those that lack one although they have an agent
// pod or a pod with mTLS. The local node counts as covered. NotReady nodes are omitted, and so is everything if no agent
// pod is known.
func (s *Store) AgentCoverage() (covered, uncovered []string) {
	isCovered, isNotReady, hasAgents := map[string]bool{s.node: true}, map[string]bool{}, false
	for _, p := range s.records() {
		isAgent := s.isAgent(p)
		hasAgents = hasAgents || isAgent
		switch {
		case p.NodeNotReady:
			isNotReady[p.Node] = true
		case p.Node == "", p.Reason == ReasonSucceeded, p.Reason == ReasonFailed:
		case isAgent, p.TLS != nodecache.TLSDisabled:
			isCovered[p.Node] = isCovered[p.Node] || isAgent && p.State != nodecache.Absent
		}
	}
	for _, node := range slices.Sorted(maps.Keys(isCovered)) {
		switch {
		case !hasAgents, isNotReady[node]:
		case isCovered[node]:
			covered = append(covered, node)
		default:
			uncovered = append(uncovered, node)
		}
	}
	return covered, uncovered
}
