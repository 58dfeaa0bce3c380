package kube

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A sidecar accepts only the tunnels that its agent can configure: none under v0.2.0, and only CONNECT under v0.3.0.
// During an upgrade, new pods can start on nodes that still have an old agent. Callers must not use newer tunnels to such
// a node until the old agent has exited, and its replacement has configured the sidecars.

// sidecarUpdateTime is how long the sidecars of a node are given to reconnect to a Ready agent and load its listeners.
const sidecarUpdateTime = 5 * time.Second

// batchTime is how much later than this agent the others of its rollout batch may be created, including clock skew.
const batchTime = time.Minute

// oldNode is a node whose sidecars may have their configuration from an agent that lacks some kind of tunnel.
type oldNode struct {
	tunnels podrecord.TunnelSupport
	release *time.Timer             // nil until the node has a Ready agent, and all its agents support more
	next    podrecord.TunnelSupport // what release sets
}

// SetAgentNamespace sets the namespace of the agents' pods. It must be called before the store is used.
func (s *Store) SetAgentNamespace(namespace string) { s.agentNamespace = namespace }

// setPredecessor records what the previous agent on this node supported.
func (s *Store) setPredecessor(tunnels podrecord.TunnelSupport) {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	s.predecessor = &tunnels
}

// predecessorOfLocked estimates the support of the agent that a newly seen agent replaces. Other nodes may be upgraded
// together with this one, and the pods of their old agents can be gone before the first list. updateMu must be held.
func (s *Store) predecessorOfLocked(agent *podrecord.Pod) podrecord.TunnelSupport {
	switch {
	case !agent.Created.Before(s.started.Add(batchTime)): // the store has seen its predecessor
	case s.predecessor != nil:
		return *s.predecessor
	case agent.State != nodecache.Serving || agent.Created.After(s.started.Add(-batchTime)):
		return podrecord.ConnectTunnels
	}
	return podrecord.RawTunnels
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
	tunnels := now.AgentTunnels()
	if before == nil {
		tunnels = min(tunnels, s.predecessorOfLocked(now))
	}
	if tunnels < s.nodeTunnelsLocked(now.Node) {
		s.setNodeTunnelsLocked(now.Node, tunnels)
	}
	s.scheduleReleaseLocked(now.Node)
}

// scheduleReleaseLocked starts or cancels the timer after which an old node accepts more tunnels. updateMu must be held.
func (s *Store) scheduleReleaseLocked(name string) {
	node := s.oldNodes[name]
	if node == nil {
		return
	}
	next := s.agentTunnels(name)
	if node.release != nil {
		if next == node.next {
			return
		}
		node.release.Stop()
		node = &oldNode{tunnels: node.tunnels} // the timer may have fired already
		s.oldNodes[name] = node
	}
	if next <= node.tunnels {
		return
	}
	node.next, node.release = next, time.AfterFunc(sidecarUpdateTime, func() {
		s.updateMu.Lock()
		defer s.updateMu.Unlock()
		if s.oldNodes[name] == node {
			s.setNodeTunnelsLocked(name, next)
		}
	})
}

// agentTunnels returns the tunnels that all agents of a node support, or none unless one is Ready. A terminating agent
// counts, because its sidecars stay connected to it until it exits.
func (s *Store) agentTunnels(node string) podrecord.TunnelSupport {
	tunnels, isReady := podrecord.RawTunnels, false
	for _, p := range s.OnNode(node) {
		if r := (*podrecord.Pod)(p); s.isAgent(r) {
			tunnels, isReady = min(tunnels, r.AgentTunnels()), isReady || r.State == nodecache.Serving
		}
	}
	if !isReady {
		return podrecord.NoTunnels
	}
	return tunnels
}

// nodeTunnelsLocked returns the tunnels that callers may open to a node. updateMu must be held.
func (s *Store) nodeTunnelsLocked(name string) podrecord.TunnelSupport {
	if node := s.oldNodes[name]; node != nil {
		return node.tunnels
	}
	return podrecord.RawTunnels
}

// setNodeTunnelsLocked updates a node and its pods. A pending release has no effect afterward. updateMu must be held.
func (s *Store) setNodeTunnelsLocked(name string, tunnels podrecord.TunnelSupport) {
	if tunnels == podrecord.RawTunnels {
		delete(s.oldNodes, name)
	} else {
		s.oldNodes[name] = &oldNode{tunnels: tunnels}
	}
	for _, p := range s.OnNode(name) {
		s.upsertLocked((*podrecord.Pod)(p))
	}
}

// ExpectsRollback reports whether the agents of the local node are annotated for a rollback to v0.3.0.
func (s *Store) ExpectsRollback() (expects bool) {
	for _, p := range s.OnNode(s.node) {
		if r := (*podrecord.Pod)(p); s.isAgent(r) {
			if expects = r.AgentTunnels() == podrecord.ConnectTunnels; !expects {
				return false
			}
		}
	}
	return expects
}
