package kube

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A sidecar accepts tunnels only after an agent has served it bootstrap version 4. During an upgrade from v0.2.0, new
// pods can start on nodes that still have an old agent. Callers must not tunnel to such a node until the old agent has
// exited, and its replacement has configured the sidecars.

// sidecarUpdateTime is how long the sidecars of a node are given to reconnect to a Ready agent and load its listeners.
const sidecarUpdateTime = 5 * time.Second

// batchTime is how much later than this agent the others of its rollout batch may be created, including clock skew.
const batchTime = time.Minute

// oldNode is a node whose sidecars may have their configuration from an agent that predates tunnels.
type oldNode struct {
	release *time.Timer // nil until the node has a Ready agent and no old one
}

// SetAgentNamespace sets the namespace of the agents' pods. It must be called before the store is used.
func (s *Store) SetAgentNamespace(namespace string) { s.agentNamespace = namespace }

// setReplacesOldAgent records that the previous agent on this node predates tunnels. Other nodes may be upgraded at the
// same time, and the pods of their old agents can be gone before the first list.
func (s *Store) setReplacesOldAgent() {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	s.batchEnd = time.Now().Add(batchTime)
}

// isAgent reports whether a pod, which may be nil, is an agent that has not finished.
func (s *Store) isAgent(r *podrecord.Pod) bool {
	return r != nil && r.IsAgent() && r.Namespace == s.agentNamespace && r.Node != "" &&
		r.Reason != ReasonSucceeded && r.Reason != ReasonFailed
}

// updateOldAgentsLocked applies the change of a pod to the other pods on its node. before and now may be nil. updateMu
// must be held.
func (s *Store) updateOldAgentsLocked(before, now *podrecord.Pod) {
	if s.isAgent(before) {
		s.scheduleReleaseLocked(before.Node)
	}
	if !s.isAgent(now) {
		return
	}
	mayReplaceOldAgent := before == nil && now.Created.Before(s.batchEnd)
	if s.oldNodes[now.Node] == nil && (now.IsOldAgent() || mayReplaceOldAgent) {
		s.oldNodes[now.Node] = &oldNode{}
		s.refreshNodeLocked(now.Node)
	}
	s.scheduleReleaseLocked(now.Node)
}

// scheduleReleaseLocked starts or cancels the timer after which an old node accepts tunnels. updateMu must be held.
func (s *Store) scheduleReleaseLocked(name string) {
	node := s.oldNodes[name]
	if node == nil {
		return
	}
	switch isUpgraded := s.hasOnlyNewAgents(name); {
	case isUpgraded && node.release == nil:
		node.release = time.AfterFunc(sidecarUpdateTime, func() {
			s.updateMu.Lock()
			defer s.updateMu.Unlock()
			if s.oldNodes[name] == node {
				delete(s.oldNodes, name)
				s.refreshNodeLocked(name)
			}
		})
	case !isUpgraded && node.release != nil:
		node.release.Stop()
		s.oldNodes[name] = &oldNode{} // the timer may have fired already
	}
}

// hasOnlyNewAgents reports whether a node has a Ready agent, and none that predates tunnels. A terminating agent counts,
// because its sidecars stay connected to it until it exits.
func (s *Store) hasOnlyNewAgents(node string) bool {
	isReady := false
	for _, p := range s.OnNode(node) {
		if r := (*podrecord.Pod)(p); s.isAgent(r) {
			if r.IsOldAgent() {
				return false
			}
			isReady = isReady || r.State == nodecache.Serving
		}
	}
	return isReady
}

// refreshNodeLocked applies a change of oldNodes to the pods on a node. updateMu must be held.
func (s *Store) refreshNodeLocked(node string) {
	for _, p := range s.OnNode(node) {
		s.upsertLocked((*podrecord.Pod)(p))
	}
}
