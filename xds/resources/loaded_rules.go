package resources

import (
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// A call to a destination that a table lacks takes the default route, and requests its usual cluster. The destination is a
// Service with rules, or a member of a headless Service. A waiting call keeps the table with which it started, so the
// sidecar receives:
//
//	the backends ─▶ the table with the rules ─ACK─▶ a re-entry cluster with the requested name
//
// The re-entry cluster leads back to the sidecar's listener, where the call matches the rules. Later calls pass only once.
// To a Service with rules, there is a shorter way; see recent_rules.go.
// The rules stay in the namespace's tables for as long as one of its sidecars has that cluster.

// keepRules is how long rules outlive the last cluster that needs them. It covers reconnects and Jobs. A sidecar that has
// used the rules without a cluster of its own then requests one.
const keepRules = keepDeleted

// loadedRules is the reason for which a namespace's tables hold the rules of a Service.
type loadedRules struct {
	requests  map[*requestedCluster]struct{}
	idleSince time.Time // when [Compiler.ExpireClusters] first saw no requests, or zero
}

// reentryScope returns the scope of a namespace's re-entry clusters.
func reentryScope(namespace string) xds.Scope { return xds.DemandScope(namespace + "#reentry") }

// memberReentryScope returns the scope of the re-entry clusters for members. It comes with [headlessTableScope], so a
// sidecar cannot get such a cluster before the table that lists the member.
func memberReentryScope(namespace string) xds.Scope { return reentryScope(namespace) + "/members" }

// ReentryScopes returns the scopes that must precede all others of an on-demand client.
func (c Client) ReentryScopes() []xds.Scope {
	var scopes []xds.Scope
	if c.CallsHeadless {
		scopes = append(scopes, memberReentryScope(c.Namespace))
	}
	if !c.IsFromEarlierRelease {
		scopes = append(scopes, recentReentryScope(c.Namespace))
	}
	return append(scopes, reentryScope(c.Namespace))
}

// isLoaded reports whether a namespace's on-demand tables must hold a Service's rules. c.mu must be held for reading or
// writing.
func (c *Compiler) isLoaded(namespace string, s *routedService) bool {
	return c.isPreloaded(namespace, s) || c.loaded[namespace][s.name] != nil
}

// holdsOrListsRules reports whether a namespace's tables depend on a Service's routes, apart from [Compiler.routedAddrs].
// c.mu must be held for reading or writing.
func (c *Compiler) holdsOrListsRules(namespace string, s *routedService) bool {
	isConsumer := namespace != s.name.Namespace && len(s.rules.ports[namespace]) > 0
	mustHold := len(s.routes) > 0 && (c.isLoaded(namespace, s) || c.needsAllRules(namespace))
	_, holds := c.tables[namespace].services[s.name]
	return holds || mustHold || isConsumer || c.listsMembersOf(namespace, s.name)
}

// findRules returns the Service and port whose rules apply to the calls that request a cluster, or nil. It matches names as
// a route table does, and adds the Services that could match to the target's subjects. c.mu must be held for reading or
// writing.
func (c *Compiler) findRules(namespace string, ref clustername.Ref, t *endpoints.Target) (*routedService, uint16) {
	authority := c.authorityOf(ref)
	for _, name := range endpoints.NamedServices(c.options.ClusterDomain, namespace, authority) {
		if subject := (endpoints.Subject{Service: name}); !slices.Contains(t.Subjects, subject) {
			t.Subjects = append(t.Subjects, subject)
		}
	}
	for _, subject := range t.Subjects {
		s := c.routed[subject.Service]
		if s == nil || !s.isNameable() {
			continue
		}
		for _, port := range s.service.Ports {
			if !s.hasRules(namespace, port.Port) {
				continue
			}
			if ref.Number.IsValid() && port.Port == t.Port ||
				slices.Contains(endpoints.Authorities(c.options.ClusterDomain, namespace, s.service, port), authority) {
				return s, port.Port
			}
		}
	}
	return nil, 0
}

// entry is what the calls that request a cluster need from their namespace's tables.
type entry struct {
	// loads lists the Services whose rules and members the tables must hold.
	loads []nodecache.Name
	// reenters is set if the cluster leads back to the tables, which then decide where its calls go.
	reenters bool
	isMember bool
	// destination is the name of the Service port whose rules the calls need, unless they are for a member.
	destination string
}

// findEntry returns the entry of a requested cluster. c.mu must be held for reading or writing.
func (c *Compiler) findEntry(q *requestedCluster, t *endpoints.Target) entry {
	if listed := c.listedMemberships(q.ref.Number); len(listed) > 0 {
		e := entry{reenters: !q.ref.IsMember, isMember: true}
		for _, m := range listed {
			e.loads = append(e.loads, m.service)
		}
		return e
	}
	if s, port := c.findRules(q.namespace, q.ref, t); s != nil && !c.isPreloaded(q.namespace, s) {
		return entry{loads: []nodecache.Name{s.name}, reenters: true, destination: routedHostName(s.name, port)}
	}
	if c.namesHeadless(q.ref, t) || c.loadsHedging(q.namespace, t.Service) {
		return entry{loads: []nodecache.Name{t.Service}}
	}
	return entry{}
}

// setEntry replaces the entry of a requested cluster, and publishes or removes its re-entry cluster. c.mu must be held.
func (c *Compiler) setEntry(q *requestedCluster, e entry) {
	for _, service := range q.entry.loads {
		delete(c.loaded[q.namespace][service].requests, q)
	}
	q.entry = e
	need := staleTables | hasCalls
	if e.destination != "" {
		need = hasNewRules
	}
	for _, service := range e.loads {
		c.load(q.namespace, service, need).requests[q] = struct{}{}
	}
	c.publishRecentEntry(q)
	if !e.reenters || !e.isMember {
		c.remove(xds.Cluster, q.name, memberReentryScope(q.namespace))
	}
	q.isWaiting = false
	if !e.reenters {
		c.remove(xds.Cluster, q.name, reentryScope(q.namespace))
		return
	}
	c.publishEntry(q)
	if q.isWaiting && !q.isRecent {
		c.markStale(q.namespace, need)
	}
}

// publishEntry publishes a re-entry cluster. Until the tables have its destination, it only hides the real cluster. c.mu
// must be held.
func (c *Compiler) publishEntry(q *requestedCluster) {
	lacksRules := func(s nodecache.Name) bool {
		return c.hasLoadedRules(q.namespace, s) && !c.tables[q.namespace].services[s]
	}
	lacksMember := q.entry.isMember && !c.tableMembers[q.namespace][q.ref.Number]
	q.isWaiting = lacksMember || slices.ContainsFunc(q.entry.loads, lacksRules)
	delivery := xds.AfterRoutes
	if q.isWaiting {
		delivery = xds.Withheld
	}
	if !q.entry.isMember {
		c.publishReentry(q, reentryScope(q.namespace), delivery)
		return
	}
	c.publishReentry(q, memberReentryScope(q.namespace), delivery)
	c.publishReentry(q, reentryScope(q.namespace), xds.Withheld) // applies until the client has changed its table
}

// releaseWaiting updates the re-entry clusters that depend on a change of a namespace's tables. c.mu must be held.
func (c *Compiler) releaseWaiting(namespace string) {
	for _, l := range c.loaded[namespace] {
		for q := range l.requests {
			if q.isWaiting {
				c.publishEntry(q)
			}
			if q.isRecent != c.isRecent(q) {
				c.publishRecentEntry(q)
			}
		}
	}
}

// load adds a Service's rules and members to a namespace's tables. c.mu must be held.
func (c *Compiler) load(namespace string, service nodecache.Name, need staleness) *loadedRules {
	l := c.loaded[namespace][service]
	if l == nil {
		l = &loadedRules{requests: map[*requestedCluster]struct{}{}}
		if c.loaded[namespace] == nil {
			c.loaded[namespace] = map[nodecache.Name]*loadedRules{}
		}
		c.loaded[namespace][service] = l
		c.markStale(namespace, need)
	}
	l.idleSince = time.Time{}
	return l
}

// publishReentry publishes a re-entry cluster. c.mu must be held.
func (c *Compiler) publishReentry(q *requestedCluster, scope xds.Scope, delivery xds.Delivery) {
	listener := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), c.options.EgressPort)
	if q.ref.Number.IsValid() {
		listener = netip.AddrPortFrom(q.ref.Number, c.options.CapturePort)
	}
	id := xds.ID{Type: xds.Cluster, Name: q.name, Scope: scope}
	r := c.newResource(id, envoy.ReentryCluster(q.name, listener, c.hidesTrace(q.entry.loads...)))
	if r == nil {
		return
	}
	if delivery == xds.Withheld {
		r = r.WithVersion(r.Version + "-waiting")
	}
	r.Delivery = delivery
	c.publishResource(r)
}

// hidesTrace reports whether the second pass of a first call to some Services must have no span. c.mu must be held for
// reading or writing.
func (c *Compiler) hidesTrace(services ...nodecache.Name) bool {
	usesTraceHeader := func(name nodecache.Name) bool { return c.routed[name] != nil && c.routed[name].rules.usesTraceHeader }
	return c.tracing != nil && !slices.ContainsFunc(services, usesTraceHeader)
}

// expireRules unloads the rules that no cluster has needed for keepRules. c.mu must be held.
func (c *Compiler) expireRules(now time.Time) {
	for namespace, loaded := range c.loaded {
		for name, l := range loaded {
			if len(l.requests) == 0 && hasElapsed(&l.idleSince, now, keepRules) {
				delete(loaded, name)
				c.markStale(namespace, staleTables)
			}
		}
		if len(loaded) == 0 {
			delete(c.loaded, namespace)
		}
	}
}

// RouteClusters returns the clusters that load the rules of a sidecar's declared dependencies, sorted. The sidecar can
// then call them without an agent. called is ignored, because backends arrive with their rules.
func (c *Compiler) RouteClusters(dir Services, namespace string, ds []nodecache.Dependency, called map[string]bool) (names []string) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, d := range ds {
		if d.Authority == "" {
			continue
		}
		host, port := endpoints.SplitAuthority(d.Authority)
		ref, t := clustername.ForAuthority(host+port, d.Service), c.resolver(dir).Resolve(namespace, d.Authority, d.Service)
		if s, _ := c.findRules(namespace, ref, &t); s != nil && !c.isPreloaded(namespace, s) {
			names = append(names, ref.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
