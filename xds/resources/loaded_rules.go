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

// A call to a Service whose rules a table lacks takes the default route, and requests its usual cluster. A waiting call
// keeps the table with which it started, so the sidecar receives:
//
//	the backends ─▶ the table with the rules ─ACK─▶ a re-entry cluster with the requested name
//
// The re-entry cluster leads back to the sidecar's listener, where the call matches the rules. Later calls pass only once.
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

// ReentryScopes returns the scopes that must precede all others of an on-demand client, unless
// [Options.MaxPreloadedBackends] is zero.
func (c Client) ReentryScopes() []xds.Scope {
	return []xds.Scope{reentryScope(c.Namespace)}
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
	return holds || mustHold || isConsumer
}

// findRules returns the Service whose rules apply to the calls that request a cluster, or nil. It matches names as a
// route table does, and adds the Services that could match to the target's subjects. c.mu must be held for reading or
// writing.
func (c *Compiler) findRules(namespace string, ref clustername.Ref, t *endpoints.Target) *routedService {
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
				return s
			}
		}
	}
	return nil
}

// setRules makes a requested cluster load the rules of a Service and lead back to them, or stop doing so if s is nil.
// c.mu must be held.
func (c *Compiler) setRules(q *requestedCluster, s *routedService) {
	if s != nil && c.isPreloaded(q.namespace, s) {
		s = nil
	}
	if q.rules != nil {
		delete(q.rules.requests, q)
		q.rules = nil
	}
	if s == nil {
		c.remove(xds.Cluster, q.name, reentryScope(q.namespace))
		return
	}
	q.rules = c.load(q.namespace, s.name)
	q.rules.requests[q] = struct{}{}
	c.publishReentry(q, s.name)
}

// load adds a Service's rules and members to a namespace's tables, as soon as the [TablePacer] allows. c.mu must be held.
func (c *Compiler) load(namespace string, service nodecache.Name) *loadedRules {
	l := c.loaded[namespace][service]
	if l == nil {
		l = &loadedRules{requests: map[*requestedCluster]struct{}{}}
		if c.loaded[namespace] == nil {
			c.loaded[namespace] = map[nodecache.Name]*loadedRules{}
		}
		c.loaded[namespace][service] = l
		c.markStale(namespace, staleTables)
	}
	l.idleSince = time.Time{}
	return l
}

// publishReentry publishes a re-entry cluster. Until the tables hold the Service's rules, it only hides the real cluster.
// c.mu must be held.
func (c *Compiler) publishReentry(q *requestedCluster, service nodecache.Name) {
	listener := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), c.options.EgressPort)
	if q.ref.Number.IsValid() {
		listener = netip.AddrPortFrom(q.ref.Number, c.options.CapturePort)
	}
	id := xds.ID{Type: xds.Cluster, Name: q.name, Scope: reentryScope(q.namespace)}
	r := c.newResource(id, envoy.ReentryCluster(q.name, listener, c.hidesTrace(c.routed[service])))
	if r == nil {
		return
	}
	r.Delivery = xds.AfterRoutes
	q.isWaiting = !c.tables[q.namespace].services[service]
	if q.isWaiting {
		r = r.WithVersion(r.Version + "-waiting")
		r.Delivery = xds.Withheld
	}
	c.publishResource(r)
}

// hidesTrace reports whether the second pass of a first call to a Service must have no span. s may be nil.
func (c *Compiler) hidesTrace(s *routedService) bool {
	return c.tracing != nil && s != nil && !s.rules.usesTraceHeader
}

// releaseWaiting publishes the re-entry clusters that have waited for a namespace's tables. c.mu must be held.
func (c *Compiler) releaseWaiting(namespace string) {
	for name, l := range c.loaded[namespace] {
		for q := range l.requests {
			if q.isWaiting {
				c.publishReentry(q, name)
			}
		}
	}
}

// expireRules unloads the rules that no cluster has needed for keepRules. c.mu must be held.
func (c *Compiler) expireRules(now time.Time) {
	for namespace, loaded := range c.loaded {
		for name, l := range loaded {
			hasMembers := c.headless.byName[name] != nil && c.modes[namespace] != nil // their open connections request nothing
			if len(l.requests) == 0 && !hasMembers && hasElapsed(&l.idleSince, now, keepRules) {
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
		if s := c.findRules(namespace, ref, &t); s != nil && !c.isPreloaded(namespace, s) {
			names = append(names, ref.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
