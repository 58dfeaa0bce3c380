package kube

import (
	"context"

	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/cluster/startuptaint"
)

// LiftStartupTaint removes the [StartupTaint] from a node.
//
// Deprecated: each agent removes the taint from its own node.
func LiftStartupTaint(ctx context.Context, client rest.Interface, node string) (bool, error) {
	return startuptaint.Remove(ctx, client, node)
}

// Deprecated: use [Agents.TakeChanges].
func (a *Agents) Take() map[string][]AgentPod { return a.TakeChanges() }

// Deprecated: use [Announcer.SyncPods].
func (a *Announcer) Seen(pods []AgentPod) { a.SyncPods(pods) }

// Deprecated: use [Store.TrackAgents].
func (s *Store) FollowAgents(namespace string) *Agents { return s.TrackAgents(namespace) }

// Deprecated: use [Store.LocalPods].
func (s *Store) Here(f func(*Record) bool) []*Record { return s.LocalPods(f) }

// Deprecated: use [Store.SetLocalNode].
func (s *Store) Local(node string) { s.SetLocalNode(node) }

// Deprecated: use [Store.PlaceRevision].
func (s *Store) Moves() uint64 { return s.PlaceRevision() }
