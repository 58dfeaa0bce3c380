package kube

import (
	"github.com/fingerpost/fingerpost/agent/internal/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A sidecar accepts tunnels only if its agent serves bootstrap version 4. During an upgrade from v0.2.0, new pods can
// start on nodes that still have an old agent, and callers must not tunnel to them yet.

// SetAgentNamespace sets the namespace of the agents' pods. It must be called before the store is used.
func (s *Store) SetAgentNamespace(namespace string) { s.agentNamespace = namespace }

// isOldAgent reports whether a pod, which may be nil, is a running agent that predates tunnels.
func (s *Store) isOldAgent(r *podrecord.Pod) bool {
	return r != nil && r.IsOldAgent() && r.Namespace == s.agentNamespace &&
		(r.State != nodecache.Absent || r.Reason == ReasonNotReady)
}

// updateOldAgentsLocked applies the change of a pod to the other pods on its node. before and now may be nil. updateMu
// must be held.
func (s *Store) updateOldAgentsLocked(before, now *podrecord.Pod) {
	for _, r := range [...]*podrecord.Pod{before, now} {
		if !s.isOldAgent(r) {
			continue
		}
		pods, hasOldAgent := s.OnNode(r.Node), false
		for _, p := range pods {
			hasOldAgent = hasOldAgent || s.isOldAgent((*podrecord.Pod)(p))
		}
		if hasOldAgent == s.hasOldAgent[r.Node] {
			continue
		}
		if s.hasOldAgent[r.Node] = true; !hasOldAgent {
			delete(s.hasOldAgent, r.Node)
		}
		for _, p := range pods {
			s.upsertLocked((*podrecord.Pod)(p))
		}
	}
}
