package resources

import (
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/routes"
)

// This file publishes the clusters that lead a first call back to the route tables; see [routes.Entry].

// reentryScope returns the scope of a namespace's re-entry clusters.
func reentryScope(namespace string) xds.Scope { return xds.DemandScope(namespace + "#reentry") }

// memberReentryScope returns the scope of the re-entry clusters for members. It comes with [headlessTableScope], so a
// sidecar cannot get such a cluster before the table that lists the member.
func memberReentryScope(namespace string) xds.Scope { return reentryScope(namespace) + "/members" }

// recentReentryScope returns the scope of the clusters that lead to a namespace's table of recent rules.
func recentReentryScope(namespace string) xds.Scope { return reentryScope(namespace) + "/recent" }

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

// setEntry replaces the entry of a requested cluster, and publishes or removes its re-entry clusters. c.mu must be held.
func (c *Compiler) setEntry(q *requestedCluster, e routes.Entry) {
	c.routes.Unload(q.namespace, q.entry)
	c.routes.Load(q.namespace, e)
	q.entry = e
	c.publishRecentEntry(q)
	if !e.Reenters || !e.Member.IsValid() {
		c.remove(xds.Cluster, q.name, memberReentryScope(q.namespace))
	}
	if !e.Reenters {
		c.remove(xds.Cluster, q.name, reentryScope(q.namespace))
		delete(c.reentering[q.namespace], q)
		if len(c.reentering[q.namespace]) == 0 {
			delete(c.reentering, q.namespace)
		}
		return
	}
	if c.reentering[q.namespace] == nil {
		c.reentering[q.namespace] = map[*requestedCluster]struct{}{}
	}
	c.reentering[q.namespace][q] = struct{}{}
	c.publishEntry(q)
}

// updateEntries updates the re-entry clusters that depend on a change of a namespace's tables. c.mu must be held.
func (c *Compiler) updateEntries(namespace string) {
	for q := range c.reentering[namespace] {
		if q.isWaiting && !c.routes.Lacks(namespace, q.entry) {
			c.publishEntry(q)
		}
		if q.isRecent != c.routes.IsRecent(namespace, q.entry) {
			c.publishRecentEntry(q)
		}
	}
}

// publishEntry publishes a re-entry cluster. Until the main tables have its destination, it only hides the real cluster.
// c.mu must be held.
func (c *Compiler) publishEntry(q *requestedCluster) {
	q.isWaiting = c.routes.Lacks(q.namespace, q.entry)
	delivery := xds.AfterRoutes
	if q.isWaiting {
		delivery = xds.Withheld
	}
	if !q.entry.Member.IsValid() {
		c.publishReentry(q, reentryScope(q.namespace), delivery)
		return
	}
	c.publishReentry(q, memberReentryScope(q.namespace), delivery)
	c.publishReentry(q, reentryScope(q.namespace), xds.Withheld) // applies until the client has changed its table
}

// publishReentry publishes a re-entry cluster in one scope. c.mu must be held.
func (c *Compiler) publishReentry(q *requestedCluster, scope xds.Scope, delivery xds.Delivery) {
	listener := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), c.options.EgressPort)
	if q.ref.Number.IsValid() {
		listener = netip.AddrPortFrom(q.ref.Number, c.options.CapturePort)
	}
	id := xds.ID{Type: xds.Cluster, Name: q.name, Scope: scope}
	r := c.newResource(id, envoy.ReentryCluster(q.name, listener, c.routes.HidesTrace(q.entry.Loads...)))
	if r == nil {
		return
	}
	if delivery == xds.Withheld {
		r = r.WithVersion(r.Version + "-waiting")
	}
	r.Delivery = delivery
	c.publishResource(r)
}

// publishRecentEntry publishes or removes the cluster that leads a requested cluster's calls to the table of recent rules.
// c.mu must be held.
func (c *Compiler) publishRecentEntry(q *requestedCluster) {
	id := xds.ID{Type: xds.Cluster, Name: q.name, Scope: recentReentryScope(q.namespace)}
	q.isRecent = c.routes.IsRecent(q.namespace, q.entry)
	if !q.isRecent {
		c.remove(id.Type, id.Name, id.Scope)
		return
	}
	if r := c.newResource(id, envoy.RecentCluster(q.name, q.entry.Destination, c.options.EgressPort, q.ref.Number)); r != nil {
		r.Delivery = xds.AfterRoutes
		c.publishResource(r)
	}
}

// RouteClusters returns the clusters that load the rules of a sidecar's declared dependencies, sorted. The sidecar can
// then call them without an agent.
func (c *Compiler) RouteClusters(dir Services, namespace string, ds []nodecache.Dependency) (names []string) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, d := range ds {
		if d.Authority == "" {
			continue
		}
		host, port := endpoints.SplitAuthority(d.Authority)
		ref, t := clustername.ForAuthority(host+port, d.Service), c.resolver(dir).Resolve(namespace, d.Authority, d.Service)
		if c.routes.FindEntry(namespace, ref, ref.Authority, &t).Reenters {
			names = append(names, ref.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
