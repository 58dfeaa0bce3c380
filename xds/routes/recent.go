package routes

import (
	"maps"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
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
	idleSince    time.Time        // when [Index.Expire] first ran after the last load, or zero
}

// unmerged returns the loaded Services whose rules a namespace's main tables lack.
func (x *Index) unmerged(namespace string) (services []nodecache.Name) {
	for name := range x.loaded[namespace] {
		if !x.contents(namespace).services[name] && x.hasLoadedRules(namespace, name) && x.services[name].isNameable() {
			services = append(services, name)
		}
	}
	return services
}

// rebuildRecent adds the unmerged rules of a namespace to its table of recent rules. It leaves them to the main tables if
// they are many, or if those are about to be rebuilt.
func (x *Index) rebuildRecent(namespace string, publish func(*Tables)) {
	x.stale[namespace] &^= staleRecentTable
	unmerged := x.unmerged(namespace)
	if x.stale[namespace]&(hasCalls|isUrgent) != 0 || len(unmerged) > maxUnmerged || !x.hasRecentTable(namespace) {
		x.markStale(namespace, staleTables|hasCalls)
		return
	}
	recent := &x.callers[namespace].recent
	merged := slices.DeleteFunc(recent.services, func(name nodecache.Name) bool { return slices.Contains(unmerged, name) })
	all := slices.Concat(merged, unmerged)
	recent.services = all[max(len(all)-maxRecent, 0):]
	recent.idleSince = time.Time{}

	var parents []*service
	for _, name := range recent.services {
		if x.hasLoadedRules(namespace, name) {
			parents = append(parents, x.services[name])
		}
	}
	hosts, added := x.routedHosts(oldestFirst(slices.Values(parents)), x.reportingQuota(namespace))
	contents := x.contents(namespace)
	contents.backends = maps.Clone(contents.backends)
	maps.Copy(contents.backends, added.backends)
	t := &Tables{Namespace: namespace, Recent: x.buildRecentTable(namespace, hosts)}
	x.setContents(t, contents)
	publish(t)
}

func (x *Index) hasRecentTable(namespace string) bool {
	return x.callers[namespace].clients.OnDemand && !x.preloadsAll()
}

// buildRecentTable returns a namespace's table of recent rules, or nil if no sidecar needs one. hosts must include the
// recent ones.
func (x *Index) buildRecentTable(namespace string, hosts []destination) *model.Table {
	recent := &x.callers[namespace].recent
	if !x.hasRecentTable(namespace) {
		*recent = recentRules{}
		return nil
	}
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h destination) bool {
		return h.Rules != model.Loaded || !slices.Contains(recent.services, h.service)
	})
	recent.destinations = map[string]bool{}
	for _, h := range hosts {
		recent.destinations[h.Name] = true
	}
	return x.newTable(namespace, hosts)
}

// IsRecent reports whether a namespace's table of recent rules has the destination of an entry.
func (x *Index) IsRecent(namespace string, e Entry) bool {
	c := x.callers[namespace]
	return c != nil && c.recent.destinations[e.Destination]
}

// expireRecent merges the rules of the namespaces that have stopped loading any.
func (x *Index) expireRecent(now time.Time) {
	for namespace, c := range x.callers {
		if len(c.recent.services) == 0 || !hasElapsed(&c.recent.idleSince, now, mergeAfter) {
			continue
		}
		if len(x.unmerged(namespace)) > 0 {
			x.markStale(namespace, staleTables|hasCalls)
		} else if now.Sub(c.recent.idleSince) >= keepRecent {
			c.recent.services = nil
			x.markStale(namespace, staleRecentTable)
		}
	}
}

// MergeRules makes the next [Index.Rebuild] merge the rules of all namespaces.
func (x *Index) MergeRules() {
	for namespace := range x.callers {
		if len(x.unmerged(namespace)) > 0 {
			x.Invalidate(namespace)
		}
	}
}
