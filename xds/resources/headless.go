package resources

import (
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// SetHeadless replaces some headless Services, and returns the resulting update. All members must have numbers. A nil
// value removes a Service.
func (c *Compiler) SetHeadless(dir Services, changed map[nodecache.Name]*redirection.Headless) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	var toggled []nodecache.Name
	for name, current := range changed {
		numbers, isToggled := c.routes.SetHeadless(name, current)
		if isToggled {
			toggled = append(toggled, name)
		}
		for _, number := range numbers {
			maps.Copy(c.dependents.stale, c.dependents.bySubject[endpoints.Subject{Addr: number}])
		}
	}
	c.recompile(c.resolver(dir), invalidation{services: toggled})
	return c.takeUpdate()
}

// resolveHeadless records whether a requested cluster belongs to a headless Service. The target of a member's number becomes
// empty once another pod has its address. c.mu must be held.
func (c *Compiler) resolveHeadless(q *requestedCluster, t *endpoints.Target) {
	q.isHeadless = c.routes.NamesHeadless(q.ref, t)
	for _, uid := range c.routes.MemberPods(q.ref.Number) {
		q.isHeadless = true
		if len(t.Candidates) > 0 && t.Candidates[0].Pod.UID != uid {
			*t = endpoints.Target{Subjects: t.Subjects, Reason: "the pod that this connection dialed no longer exists"}
		}
	}
}

// CallsHeadless reports whether a client that has requested some clusters needs [Client.CallsHeadless].
func (c *Compiler) CallsHeadless(namespace string, names []string) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.ContainsFunc(names, func(name string) bool {
		q := c.requested[requestID{namespace, name}]
		return q != nil && q.isHeadless
	})
}

// UnnamedHeadless is [routes.Index.UnnamedHeadless].
func (c *Compiler) UnnamedHeadless(namespace string, names []string) []nodecache.Name {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.routes.UnnamedHeadless(namespace, names)
}
