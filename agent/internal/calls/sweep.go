package calls

import (
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// newDeadCheck returns a function that reports whether one of a row's subjects is gone. It caches its results. active is a
// caller that is known to exist.
func (r *Receiver) newDeadCheck(active callstats.Party) func(totals.Subjects) bool {
	var callers map[callstats.Party]bool
	var lookup *workloads.Lookup
	return func(s totals.Subjects) bool {
		if !r.o.Stages.HasPods() || !r.o.Stages.Ready().IsReached() {
			return false
		}
		if callers == nil {
			callers, lookup = map[callstats.Party]bool{active: true}, workloads.NewLookup(r.o.Store)
			for _, pod := range r.o.Store.OnNode(r.o.Node) {
				callers[attribution.PartyOf(pod.Workload, pod.OwnerName).Stable()] = true
			}
		}
		namespace, name, hasService := strings.Cut(s.Service, "/")
		switch {
		case !callers[s.Caller]:
			return true
		case hasService && !r.o.Directory.HasService(nodecache.Name{Namespace: namespace, Name: name}):
			return true
		case s.Callee.Revision != "":
			revision := r.o.Store.Revision(s.Callee.Namespace, s.Callee.Revision)
			return revision == nil || revision.Pods == 0
		}
		return lookup.IsGone(s.Callee)
	}
}

func (r *Receiver) sweep(now time.Time) {
	r.resolver.ClearCache()
	r.loads.Sweep(now)
	var tracked []string
	r.withLedger(func(l *ledger.Ledger) { tracked = l.Pods() })
	hasPods := r.o.Stages.HasPods()
	pods := map[string]bool{}
	for _, pod := range tracked {
		pods[pod] = !hasPods || r.podExists(pod)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ledger != nil {
		r.ledger.Sweep(now, func(pod string) bool {
			exists, checked := pods[pod]
			return exists || !checked
		}, r.newDeadCheck(callstats.Party{}))
	}
	r.recent.RemoveOld(now)
	r.judge.Sweep(now)
	r.expireLoggedLocked(now)
}
