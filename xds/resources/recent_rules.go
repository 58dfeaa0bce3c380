package resources

import (
	"maps"
	"slices"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/model"
)

// A first call does not wait until a namespace's main tables have its rules, because they can be large. The rules go into
// the small table of [envoy.RecentListener], and a cluster that leads there hides the re-entry cluster. The main tables
// take them over with their next rebuild: the rules are then merged, and calls pass through the sidecar only once.

const (
	// maxUnmerged is the number of Services whose rules the main tables can lack.
	maxUnmerged = 24
	// maxRecent also has room for merged rules, because a call can be between its two passes during a merge.
	maxRecent = 2 * maxUnmerged
	// The times after a namespace's last load at which its rules are merged, and its table of recent rules is emptied.
	mergeAfter, keepRecent = time.Second, time.Minute
)

// recentRules describes a namespace's table of recent rules.
type recentRules struct {
	services     []nodecache.Name // the unmerged ones last
	destinations map[string]bool  // the names in the published table
	idleSince    time.Time        // when [Compiler.ExpireClusters] first ran after the last load, or zero
}

func recentTableScope(namespace string) xds.Scope { return xds.TableScope(namespace, envoy.Recent) }

// recentReentryScope returns the scope of the clusters that lead to a namespace's table of recent rules.
func recentReentryScope(namespace string) xds.Scope { return reentryScope(namespace) + "/recent" }

// unmerged returns the loaded Services whose rules a namespace's main tables lack. c.mu must be held.
func (c *Compiler) unmerged(namespace string) (services []nodecache.Name) {
	for name := range c.loaded[namespace] {
		if !c.tables[namespace].services[name] && c.hasLoadedRules(namespace, name) && c.routed[name].isNameable() {
			services = append(services, name)
		}
	}
	return services
}

// loadRecent adds the unmerged rules of a namespace to its table of recent rules. It returns false if the main tables must
// be rebuilt instead. c.mu must be held.
func (c *Compiler) loadRecent(namespace string) bool {
	recent, unmerged := c.recent[namespace], c.unmerged(namespace)
	if recent == nil || len(unmerged) > maxUnmerged {
		return false
	}
	merged := slices.DeleteFunc(recent.services, func(name nodecache.Name) bool { return slices.Contains(unmerged, name) })
	all := slices.Concat(merged, unmerged)
	recent.services = all[max(len(all)-maxRecent, 0):]
	recent.idleSince = time.Time{}

	var parents []*routedService
	for _, name := range recent.services {
		if c.hasLoadedRules(namespace, name) {
			parents = append(parents, c.routed[name])
		}
	}
	hosts, added := c.routedHosts(oldestFirst(slices.Values(parents)), c.reportingQuota(namespace))
	contents := c.tables[namespace]
	contents.backends = maps.Clone(contents.backends)
	maps.Copy(contents.backends, added.backends)
	c.compileRecentTable(namespace, hosts)
	c.setContents(namespace, contents)
	c.releaseWaiting(namespace)
	return true
}

// compileRecentTable publishes a namespace's table of recent rules, or removes it if no sidecar needs one. hosts must
// include the recent ones. c.mu must be held.
func (c *Compiler) compileRecentTable(namespace string, hosts []destination) {
	if c.preloadsAll() || !c.hasOnDemandClients(namespace) {
		c.remove(xds.Route, envoy.Recent, recentTableScope(namespace))
		delete(c.recent, namespace)
		return
	}
	if c.recent[namespace] == nil {
		c.recent[namespace] = &recentRules{}
	}
	recent := c.recent[namespace]
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h destination) bool {
		return h.Rules != model.Loaded || !slices.Contains(recent.services, h.service)
	})
	recent.destinations = map[string]bool{}
	for _, h := range hosts {
		recent.destinations[h.Name] = true
	}
	c.publishTable(recentTableScope(namespace), hosts, func(all []destination) *routev3.RouteConfiguration {
		return envoy.RecentTable(c.newTable(namespace, all))
	})
}

// publishRecentEntry publishes or removes the cluster that leads a requested cluster's calls to the table of recent rules.
// c.mu must be held.
func (c *Compiler) publishRecentEntry(q *requestedCluster) {
	id := xds.ID{Type: xds.Cluster, Name: q.name, Scope: recentReentryScope(q.namespace)}
	q.isRecent = c.isRecent(q)
	if !q.isRecent {
		c.remove(id.Type, id.Name, id.Scope)
		return
	}
	if r := c.newResource(id, envoy.RecentCluster(q.name, q.entry.destination, c.options.EgressPort, q.ref.Number)); r != nil {
		r.Delivery = xds.AfterRoutes
		c.publishResource(r)
	}
}

// isRecent reports whether the table of recent rules has the destination of a requested cluster. c.mu must be held.
func (c *Compiler) isRecent(q *requestedCluster) bool {
	recent := c.recent[q.namespace]
	return recent != nil && recent.destinations[q.entry.destination]
}

// expireRecent merges the rules of the namespaces that have stopped loading any. c.mu must be held.
func (c *Compiler) expireRecent(now time.Time) {
	for namespace, recent := range c.recent {
		if len(recent.services) == 0 || !hasElapsed(&recent.idleSince, now, mergeAfter) {
			continue
		}
		if len(c.unmerged(namespace)) > 0 {
			c.markStale(namespace, staleTables|hasCalls)
		} else if now.Sub(recent.idleSince) >= keepRecent {
			recent.services = nil
			c.compileRecentTable(namespace, nil)
			c.releaseWaiting(namespace)
		}
	}
}

// MergeRules makes the main tables of all namespaces take over their recent rules now.
func (c *Compiler) MergeRules() xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	for namespace := range c.recent {
		if len(c.unmerged(namespace)) > 0 {
			c.markStale(namespace, staleTables|isUrgent)
		}
	}
	return c.takeUpdate()
}
