package syncstate

import "github.com/fingerpost/fingerpost/agent/kube"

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
