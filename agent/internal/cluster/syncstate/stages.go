// Package syncstate answers the question "is the agent synced?", which has a different answer for each purpose.
//
// A starting agent passes these stages, and never returns to an earlier one:
//
//	          ┌──▶ Ready ─────┬──────────────────────▶ KnowsAllNames (requires both)
//	Listed ───┤               │
//	          └──▶ CaughtUp ──┴──namespaces listed───▶ KnowsPodsAndNamespaces (does not require Ready)
//
// An agent that resumes from a checkpoint can be Ready before it has CaughtUp. Any other agent has CaughtUp as soon as
// it has Listed.
//
// IsFresh, HasFreshRoutes and HasPods are not stages: they describe the present, and can become false again.
package syncstate

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// staleAfter is how far the source may lag before its view of pod readiness is no longer trusted to fail calls.
const staleAfter = 5 * time.Second

// Stage is a channel that is closed when the agent reaches the stage.
type Stage <-chan struct{}

// IsReached reports whether the agent has reached the stage.
func (s Stage) IsReached() bool { return notify.IsClosed(s) }

// Stages reports how much an agent knows about the cluster. It is safe for concurrent use.
type Stages struct {
	source kube.Source
	store  *kube.Store
	ready  chan struct{}
}

// New returns the stages of an agent whose source feeds store.
func New(source kube.Source, store *kube.Store) *Stages {
	return &Stages{source: source, store: store, ready: make(chan struct{})}
}

// Listed is reached when the directory has every object of the first list, or of the checkpoint. An object that is
// missing may still exist.
func (s *Stages) Listed() Stage { return s.source.Synced() }

// CaughtUp is reached when the directory has all changes that were made before the agent started. Wait for it before
// removing anything that the previous agent has left.
func (s *Stages) CaughtUp() Stage { return s.source.Current() }

// Ready is reached when the agent serves clients.
func (s *Stages) Ready() Stage { return s.ready }

// MarkReady records that the agent is Ready. Call it once.
func (s *Stages) MarkReady() { close(s.ready) }

// KnowsAllNames reports whether an authority that is unknown to the agent does not exist in the cluster. Discovery may
// still be incomplete.
func (s *Stages) KnowsAllNames() bool { return s.Ready().IsReached() && s.CaughtUp().IsReached() }

// KnowsPodsAndNamespaces reports whether the store has all pods and namespaces. Their labels determine the mTLS modes.
func (s *Stages) KnowsPodsAndNamespaces() bool {
	if !s.CaughtUp().IsReached() {
		return false
	}
	cluster, listsSeparately := s.source.(interface{ KnowsNamespaces() bool })
	return !listsSeparately || cluster.KnowsNamespaces()
}

// IsFresh reports whether the directory is following the cluster now. Check it before failing a call or a connection
// for a lack of endpoints. It implies none of the stages.
func (s *Stages) IsFresh() bool { return s.watchStatus().StaleSeconds < staleAfter.Seconds() }

// HasFreshRoutes reports whether the watches of Services and routes are up to date now.
func (s *Stages) HasFreshRoutes() bool { return s.watchStatus().RoutesCurrent }

// HasPods reports whether the store has any pod. An empty store is no evidence that a pod is gone. HasPods can be true
// before Listed is reached.
func (s *Stages) HasPods() bool { return s.store.Len() > 0 }

// watchStatus returns the part of the source's status that is cheap enough to read after every change.
func (s *Stages) watchStatus() kube.Status {
	if cluster, ok := s.source.(*kube.Cluster); ok {
		return cluster.WatchStatus()
	}
	return s.source.Status()
}

// Complete returns the stages of a store that its owner fills without a source, as tests do. All stages are reached, and
// the directory is always fresh.
func Complete(store *kube.Store) *Stages {
	reached := make(chan struct{})
	close(reached)
	return &Stages{source: completeSource{reached: reached}, store: store, ready: reached}
}

type completeSource struct {
	kube.Source // nil: it is never run
	reached     chan struct{}
}

func (s completeSource) Synced() <-chan struct{}  { return s.reached }
func (s completeSource) Current() <-chan struct{} { return s.reached }
func (s completeSource) Status() kube.Status      { return kube.Status{Synced: true, RoutesCurrent: true} }
