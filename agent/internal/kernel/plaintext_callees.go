package kernel

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/nodecache"
)

// PlaintextCallees returns the recent plaintext destinations of local mTLS pods, by pod UID. With an error, the result
// is incomplete.
func (s *Strict) PlaintextCallees() (map[string][]strict.Callee, error) {
	uids := map[uint64]string{}
	for _, r := range s.o.Store.LocalPods(hasTLS) {
		uids[podID(r.UID)] = r.UID
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.filter == nil {
		return nil, errors.New("the strict component is off; see fingerpost status")
	}
	recorded, err := s.filter.Callees()
	callees := map[string][]strict.Callee{}
	for _, c := range recorded {
		if uid, ok := uids[c.Pod]; ok {
			callees[uid] = append(callees[uid], c)
		}
	}
	return callees, cmp.Or(err, s.filter.Check())
}

// PruneCallees periodically deletes the callees of removed pods, and those that keep rejects, until ctx is canceled.
func (s *Strict) PruneCallees(ctx context.Context, keep func(*nodecache.Pod, strict.Callee) bool) {
	for s.filtering.Wait(ctx) {
		select {
		case <-time.After(checkInterval):
		case <-ctx.Done():
			return
		}
		if !s.stages.CaughtUp().IsReached() {
			continue
		}
		callees := s.readCallees() // before the pods, so that a new pod does not look removed
		pods := map[uint64]*nodecache.Pod{}
		for _, r := range s.o.Store.LocalPods(hasTLS) {
			pods[podID(r.UID)] = &r.Pod
		}
		unused := slices.DeleteFunc(callees, func(c strict.Callee) bool { return pods[c.Pod] != nil && keep(pods[c.Pod], c) })
		if err := s.removeCallees(unused); err != nil {
			s.log.Warn("failed to delete unused plaintext destinations", "error", err)
		}
	}
}

func (s *Strict) readCallees() []strict.Callee {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.filter == nil {
		return nil
	}
	callees, _ := s.filter.Callees() // a partial list can be pruned too
	return callees
}

func (s *Strict) removeCallees(callees []strict.Callee) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.filter == nil {
		return nil
	}
	return s.filter.RemoveCallees(callees)
}
