package report

import (
	"fmt"
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// maxCalledByName limits the gRPC services that wait for their check. Each report of calls notes them again.
const maxCalledByName = 4096

// NoteCallByName records a call that named only a gRPC service of a namespace. Other calls reach the Service that they
// dial, so it does not matter to them how many workloads serve it.
func (w *Watcher) NoteCallByName(namespace, name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.calledByName) < maxCalledByName {
		w.calledByName[service{namespace, name}] = struct{}{}
	}
}

// reportConflicts returns an Event for each new conflicting provider of a service.
func (w *Watcher) reportConflicts(s service) []Event {
	provider, conflicting := w.o.Claimants(s.namespace, s.name)
	reported := w.conflicts[s]
	delete(w.conflicts, s)
	if len(conflicting) == 0 {
		return nil
	}
	now := map[nodecache.OwnerKey]struct{}{}
	w.conflicts[s] = now
	var events []Event
	for _, o := range conflicting {
		now[o.Key] = struct{}{}
		if _, ok := reported[o.Key]; !ok {
			events = append(events, Event{
				Object: objectOf(o), Warning: true, Own: w.o.WaitsForCallsByName, Reason: ReasonClaimed,
				Message: fmt.Sprintf("gRPC service %s already has a provider in this namespace (%s); "+
					"calls addressed only by service name are routed there", s.name, provider),
			})
		}
	}
	return events
}

// forgetEndedConflicts lets a conflicting provider be reported again once it has ceased to be one.
func (w *Watcher) forgetEndedConflicts(s service) {
	_, conflicting := w.o.Claimants(s.namespace, s.name)
	maps.DeleteFunc(w.conflicts[s], func(key nodecache.OwnerKey, _ struct{}) bool {
		return !slices.ContainsFunc(conflicting, func(o *nodecache.Owner) bool { return o.Key == key })
	})
	if len(w.conflicts[s]) == 0 {
		delete(w.conflicts, s)
	}
}
