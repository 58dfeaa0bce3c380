package routes

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// A call to a destination that a table lacks takes the default route, and requests its usual cluster. The destination is a
// Service with rules, or a member of a headless Service. A waiting call keeps the table with which it started, so the
// sidecar receives:
//
//	the backends ─▶ the table with the rules ─ACK─▶ a re-entry cluster with the requested name
//
// The re-entry cluster leads back to the sidecar's listener, where the call matches the rules. Later calls pass only once.
// The rules stay in the namespace's tables for as long as one of its sidecars has that cluster. A call that needs only
// rules normally takes a shorter way; see recent.go.

// keepRules is how long rules outlive the last cluster that needs them. It covers reconnects and Jobs. A sidecar that has
// used the rules without a cluster of its own then requests one.
const keepRules = 5 * time.Minute

// loadedRules is the reason for which a namespace's tables hold the rules of a Service.
type loadedRules struct {
	requests  int       // the clusters whose [Entry] has the Service
	idleSince time.Time // when [Index.Expire] first saw no requests, or zero
}

// isLoaded reports whether a namespace's on-demand tables must hold a Service's rules.
func (x *Index) isLoaded(namespace string, s *service) bool {
	return x.isPreloaded(namespace, s) || x.loaded[namespace][s.name] != nil
}

// holdsOrListsRules reports whether a namespace's tables depend on a Service's routes, apart from [Index.routedAddrs].
func (x *Index) holdsOrListsRules(namespace string, s *service) bool {
	isConsumer := namespace != s.name.Namespace && len(s.rules.ports[namespace]) > 0
	mustHold := len(s.routes) > 0 && (x.isLoaded(namespace, s) || x.needsAllRules(namespace))
	c := x.callers[namespace]
	_, holds := c.contents.services[s.name]
	isRecent := slices.Contains(c.recent.services, s.name)
	return holds || isRecent || mustHold || isConsumer || x.listsMembersOf(namespace, s.name)
}

// findRules returns the Service and port whose rules apply to the calls that request a cluster, or nil. It matches names as
// a route table does, and adds the Services that could match to the target's subjects.
func (x *Index) findRules(namespace string, ref clustername.Ref, authority string, t *endpoints.Target) (*service, uint16) {
	for _, name := range endpoints.NamedServices(x.options.ClusterDomain, namespace, authority) {
		if subject := (endpoints.Subject{Service: name}); !slices.Contains(t.Subjects, subject) {
			t.Subjects = append(t.Subjects, subject)
		}
	}
	for _, subject := range t.Subjects {
		s := x.services[subject.Service]
		if s == nil || !s.isNameable() {
			continue
		}
		for _, port := range s.object.Ports {
			if !s.hasRules(namespace, port.Port) {
				continue
			}
			if ref.Number.IsValid() && port.Port == t.Port ||
				slices.Contains(endpoints.Authorities(x.options.ClusterDomain, namespace, s.object, port), authority) {
				return s, port.Port
			}
		}
	}
	return nil, 0
}

// Entry is what the calls that request a cluster need from their namespace's tables. The zero value needs nothing.
type Entry struct {
	// Loads lists the Services whose rules, hedged methods and members the tables must hold.
	Loads []nodecache.Name
	// Reenters is set if the cluster leads back to the tables, which then decide where its calls go.
	Reenters bool
	// Member is the number of the calls, if it stands for a member of a headless Service.
	Member netip.Addr
	// Destination is the name of the Service port whose rules the calls need, unless they are for a member.
	Destination string
}

// HasRules reports whether rules apply to the calls that request a cluster; see [Index.FindEntry] for the arguments.
func (x *Index) HasRules(namespace string, ref clustername.Ref, authority string, t *endpoints.Target) bool {
	s, _ := x.findRules(namespace, ref, authority, t)
	return s != nil
}

// FindEntry returns the entry of a cluster that a namespace has requested. authority is the one in its name, or the
// destination of its number, and t is the result of resolving that. It adds the Services that could get rules to t's subjects.
func (x *Index) FindEntry(namespace string, ref clustername.Ref, authority string, t *endpoints.Target) Entry {
	if listed := x.listedMemberships(ref.Number); len(listed) > 0 {
		e := Entry{Reenters: !ref.IsMember, Member: ref.Number}
		for _, m := range listed {
			e.Loads = append(e.Loads, m.service)
		}
		return e
	}
	if s, port := x.findRules(namespace, ref, authority, t); s != nil && !x.isPreloaded(namespace, s) {
		return Entry{Loads: []nodecache.Name{s.name}, Reenters: true, Destination: routedHostName(s.name, port)}
	}
	if x.NamesHeadless(ref, t) || x.loadsHedging(namespace, t.Service) {
		return Entry{Loads: []nodecache.Name{t.Service}}
	}
	return Entry{}
}

// Load adds what an entry needs to a namespace's tables. It stays until [Index.Unload] is called with the same entry.
func (x *Index) Load(namespace string, e Entry) {
	isMissing := e.Reenters && x.Lacks(namespace, e) && !x.IsRecent(namespace, e)
	for _, name := range e.Loads {
		if x.loaded[namespace] == nil {
			x.loaded[namespace] = map[nodecache.Name]*loadedRules{}
		}
		if x.loaded[namespace][name] == nil {
			x.loaded[namespace][name] = &loadedRules{}
			isMissing = true
		}
		l := x.loaded[namespace][name]
		l.requests++
		l.idleSince = time.Time{}
	}
	switch {
	case isMissing && e.Destination != "":
		x.markStale(namespace, staleRecentTable)
	case isMissing:
		x.markStale(namespace, staleTables|hasCalls)
	}
}

// Unload undoes [Index.Load], after a delay.
func (x *Index) Unload(namespace string, e Entry) {
	for _, name := range e.Loads {
		x.loaded[namespace][name].requests--
	}
}

// Lacks reports whether a namespace's main tables have yet to get the destination of a loaded entry.
func (x *Index) Lacks(namespace string, e Entry) bool {
	c := cmp.Or(x.callers[namespace], &caller{})
	lacksRules := func(s nodecache.Name) bool { return x.hasLoadedRules(namespace, s) && !c.contents.services[s] }
	lacksMember := e.Member.IsValid() && !c.members[e.Member]
	return lacksMember || slices.ContainsFunc(e.Loads, lacksRules)
}

// HidesTrace reports whether the second pass of a first call to some Services must have no span.
func (x *Index) HidesTrace(services ...nodecache.Name) bool {
	usesTraceHeader := func(name nodecache.Name) bool {
		return x.services[name] != nil && x.services[name].rules.usesTraceHeader
	}
	return x.options.HasTracing && !slices.ContainsFunc(services, usesTraceHeader)
}

// expireRules unloads the rules that no cluster has needed for keepRules.
func (x *Index) expireRules(now time.Time) {
	for namespace, loaded := range x.loaded {
		for name, l := range loaded {
			if l.requests == 0 && hasElapsed(&l.idleSince, now, keepRules) {
				delete(loaded, name)
				x.markStale(namespace, staleTables)
			}
		}
		if len(loaded) == 0 {
			delete(x.loaded, namespace)
		}
	}
}
