package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/internal/problems/wirediff"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A caller is taken to be built for the descriptors that its server had when the caller's revision started. A later revision
// of the server breaks it if the two are incompatible in a method that it calls. That ends when the server is rolled back,
// or the caller is replaced.

const (
	// deployedTogether is how long before its server a caller's new revision may start, and still belong to that release.
	deployedTogether = time.Minute
	// keepUncalled is how long the descriptors of a former revision wait for a caller, which another node may have recorded.
	keepUncalled = 10 * time.Minute
	// maxFormerBytes limits a namespace's descriptors of former revisions.
	maxFormerBytes = 8 << 20
)

// contract is the descriptors of a revision, for one period in which it had pods.
type contract struct {
	owner      *nodecache.Owner // only the key, name and workload are set
	info       *nodecache.Info
	since      time.Time
	generation uint64                                // 0 once it has no pods
	neededAt   time.Time                             // when it last had pods, or a caller of a changed method
	changes    map[*nodecache.Info]map[string]string // from earlier contracts; see [wirediff.Compare]
	isReported bool
}

func (s *contract) hasPods() bool { return s.generation != 0 }

// updateContracts records an owner's descriptors. o is nil if the owner of r is gone.
func (w *Watcher) updateContracts(r *revision, o *nodecache.Owner) {
	o = cmp.Or(o, &nodecache.Owner{})
	all := w.contracts[r.workload]
	var current *contract
	for _, s := range all {
		switch {
		case s.owner.Key != r.key || !s.hasPods():
		case s.generation == o.Generation:
			current = s
		default:
			s.generation, s.neededAt = 0, time.Now()
		}
	}
	if o.Info == nil || o.Generation == 0 || r.workload.Kind == "Pod" {
		return // a revision that was gone before this process started may have been rolled back
	}
	if current == nil {
		current = &contract{owner: r.owner(), since: r.created, generation: o.Generation, neededAt: time.Now()}
		all = append(all, current)
		slices.SortStableFunc(all, func(a, b *contract) int { return a.since.Compare(b.since) })
		w.contracts[r.workload] = all
	}
	if current.info != o.Info {
		current.info, current.changes = o.Info, nil
	}
}

// checkWire compares the contracts of a workload, and returns the Events for new incompatibilities.
func (w *Watcher) checkWire(workload nodecache.Workload) (events []Event) {
	all := w.contracts[workload]
	var problems []diagnosis.Problem
	for i, s := range all {
		if i == 0 || !s.hasPods() {
			continue
		}
		w.compareContracts(all[:i], s)
		broken := w.findBroken(all[:i], s)
		if len(broken) == 0 {
			continue
		}
		manager := format.ManagerOf(workload, s.owner.Key, s.owner.Name)
		p := diagnosis.WireIncompatible.Raise("%s changes methods that other workloads still call", s.owner.Name)
		p = p.Quoting(describeBroken(broken, callstats.Party.String))
		problems = append(problems, p.For(diagnosis.Subject{Namespace: manager.Namespace, Workload: manager.String()}))
		if !s.isReported {
			s.isReported = true
			clauses := describeBroken(broken, func(caller callstats.Party) string { return nameForEvent(caller, s.owner) })
			events = append(events, Event{
				Object: objectOf(s.owner), Warning: true, Reason: ReasonWireIncompatible,
				Message: "This revision is incompatible with callers of an earlier one: " + clauses,
			})
		}
	}
	w.pruneContracts(workload)
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.problems, workload)
	if len(problems) > 0 {
		w.problems[workload] = problems
	}
	return events
}

// compareContracts updates the changes of a contract, from the earlier ones.
func (w *Watcher) compareContracts(earlier []*contract, s *contract) {
	known := s.changes
	s.changes = map[*nodecache.Info]map[string]string{}
	for _, e := range earlier {
		changes, isKnown := known[e.info]
		if !isKnown {
			var err error
			changes, err = wirediff.Compare(e.info, s.info)
			if err != nil {
				w.o.Logger.Warn("failed to check a revision for incompatible changes", "namespace", s.owner.Workload.Namespace,
					"name", s.owner.Name, "previous", e.owner.Name, "error", err)
			}
		}
		s.changes[e.info] = changes
	}
}

// findBroken returns the callers that a contract breaks, by a description of the method and its change.
func (w *Watcher) findBroken(earlier []*contract, s *contract) map[string][]callstats.Party {
	isChanged := func(method string) bool {
		return slices.ContainsFunc(earlier, func(e *contract) bool { return s.changes[e.info][method] != "" })
	}
	if !slices.ContainsFunc(earlier, func(e *contract) bool { return len(s.changes[e.info]) > 0 }) {
		return nil
	}
	callers := map[string][]callstats.Party{}
	for _, use := range w.o.History.Callers(callhistory.PartyOf(s.owner), isChanged, callerDays) {
		for _, started := range w.startsOf(use.Caller) {
			if !started.Before(s.since) {
				continue
			}
			builtFor := earlier[0]
			for _, e := range earlier {
				if e.since.Before(started) {
					builtFor = e
				}
			}
			builtFor.neededAt = time.Now()
			if change := s.changes[builtFor.info][use.Method]; change != "" {
				clause := use.Method + ": " + change
				callers[clause] = append(callers[clause], use.Caller)
			}
		}
	}
	return callers
}

// describeBroken describes the result of [Watcher.findBroken].
func describeBroken(callers map[string][]callstats.Party, nameOf func(callstats.Party) string) string {
	var clauses []string
	for _, clause := range slices.Sorted(maps.Keys(callers)) {
		var names []string
		for _, caller := range callers[clause] {
			names = append(names, nameOf(caller))
		}
		slices.Sort(names)
		clauses = append(clauses, fmt.Sprintf("%s (called by %s)", clause, strings.Join(slices.Compact(names), ", ")))
	}
	return listClauses(clauses)
}

// startsOf returns when each of a caller's revisions with pods started.
func (w *Watcher) startsOf(caller callstats.Party) (starts []time.Time) {
	kind, name, _ := strings.Cut(caller.Workload, "/")
	for _, kind := range slices.Compact([]string{kind, strings.Replace(kind, "Deployment", "ReplicaSet", 1)}) {
		for _, r := range w.revisions[nodecache.Workload{Namespace: caller.Namespace, Kind: kind, Name: name}] {
			switch {
			case !r.hasPods:
			case r.isSuccessor:
				starts = append(starts, r.created.Add(deployedTogether))
			default:
				starts = append(starts, r.created)
			}
		}
	}
	return starts
}

// pruneContracts forgets the former revisions that no caller needs. It records whether the workload must be checked again.
func (w *Watcher) pruneContracts(workload nodecache.Workload) {
	all := w.contracts[workload]
	isBroken := func(e *contract) bool {
		return slices.ContainsFunc(all, func(s *contract) bool { return len(s.changes[e.info]) > 0 })
	}
	var kept []*contract
	bytes := 0
	for i, s := range all {
		isSuperseded := !s.hasPods() && i < len(all)-1
		isNeeded := isBroken(s) && time.Since(s.neededAt) < keepUncalled
		if isSuperseded && (!isNeeded || w.formerBytes(workload)+bytes+sizeOf(s.info) > maxFormerBytes) {
			continue
		}
		if isSuperseded {
			bytes += sizeOf(s.info)
		}
		kept = append(kept, s)
	}
	delete(w.contracts, workload)
	delete(w.incompatible, workload)
	if len(kept) == 0 || len(w.revisions[workload]) == 0 {
		return
	}
	w.contracts[workload] = kept
	if slices.ContainsFunc(kept, isBroken) {
		w.incompatible[workload] = bytes
	}
}

// formerBytes returns the size of the descriptors that the other workloads of a namespace keep for former revisions.
func (w *Watcher) formerBytes(except nodecache.Workload) (sum int) {
	for workload, bytes := range w.incompatible {
		if workload.Namespace == except.Namespace && workload != except {
			sum += bytes
		}
	}
	return sum
}

func sizeOf(info *nodecache.Info) (bytes int) {
	for port := range info.All() {
		for _, f := range port.Files {
			bytes += len(f.Value())
		}
	}
	return bytes
}

// listClauses is like [list], but keeps the beginning of a long first clause.
func listClauses(clauses []string) string {
	clauses = slices.Clone(clauses)
	clauses[0] = format.Truncate(clauses[0], maxEventText-len("…"))
	return list(clauses)
}

// Problems returns the revisions that are incompatible with their callers.
func (w *Watcher) Problems() []diagnosis.Problem {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Values(w.problems))...)
}
