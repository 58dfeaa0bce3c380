package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// callerDays is how long a workload counts as a caller after its last call: one week, plus a day of slack for weekly
// jobs.
const callerDays = 8

// CallersOf returns the recent callers of the services and methods that the change dropped from the owner.
func CallersOf(h *callhistory.History, o *nodecache.Owner, c Change) []callstats.Use {
	if len(c.Dropped)+len(c.DroppedMethods) == 0 {
		return nil
	}
	return h.Callers(callhistory.PartyOf(o), func(method string) bool {
		service, _, _ := strings.Cut(method, "/")
		return slices.Contains(c.Dropped, service) || slices.Contains(c.DroppedMethods, method)
	}, callerDays)
}

// compareMethodsLocked records the methods that a revision dropped, and returns the ones not yet reported.
func (w *Watcher) compareMethodsLocked(r, previous *revision) []string {
	if r.history == nil || previous == nil || !previous.known || !r.known || !r.hasPods {
		return nil
	}
	before, now := w.o.Directory.Owner(previous.key), w.o.Directory.Owner(r.key)
	if before == nil || now == nil {
		return nil
	}
	r.droppedMethods = droppedMethods(before, now, r.complete)
	return r.unreported("-", r.droppedMethods)
}

// droppedMethods returns, sorted, the methods that before serves and now does not. Unless complete is set, now may
// serve additional services that have not been discovered.
func droppedMethods(before, now *nodecache.Owner, complete bool) []string {
	var dropped []string
	served, services := methodsOf(now), now.CallableServices()
	for service, methods := range methodsOf(before) {
		if _, isServed := slices.BinarySearch(services, service); !isServed && !complete || isServed && served[service] == nil {
			continue // without a descriptor, the methods are unknown
		}
		for _, m := range methods {
			if !slices.Contains(served[service], m) {
				dropped = append(dropped, service+"/"+m)
			}
		}
	}
	slices.Sort(dropped)
	return dropped
}

// methodsOf returns the discovered methods of each service, excluding infrastructure services such as health checks.
func methodsOf(o *nodecache.Owner) map[string][]string {
	methods := map[string][]string{}
	if o.Info == nil {
		return methods
	}
	for p := range o.Info.All() {
		for _, s := range p.Services {
			if !nodecache.IsInfrastructure(s.Name) {
				methods[s.Name] = append(methods[s.Name], s.Methods...)
			}
		}
	}
	return methods
}

// reportCallers returns an Event if workloads still call what the owner dropped.
func (w *Watcher) reportCallers(d difference) []Event {
	var names []string
	for _, u := range CallersOf(w.o.History, d.owner, d.Change) {
		name := fmt.Sprintf("%s (called by %s)", u.Method, nameForEvent(u.Caller, d.owner))
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []Event{{
		Object: objectOf(d.owner), Warning: true, Reason: ReasonCalledMethodsDropped,
		Message: "This revision removed methods that other workloads still call: " + list(names),
	}}
}

// nameForEvent names a caller in an Event about an owner. Everyone in the owner's namespace can read that Event.
func nameForEvent(caller callstats.Party, o *nodecache.Owner) string {
	if caller.Namespace != o.Workload.Namespace {
		return callstats.Party{Hidden: true}.String()
	}
	return caller.String()
}
