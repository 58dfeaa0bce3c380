package resources

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// Envoy requests a name only once, and never unsubscribes. So that a sidecar does not keep a cluster for everything that
// it has ever called, the placeholder of a name without calls is removed. The name is still watched:
//
//	served ──destination deleted──▶ placeholder ──no calls──▶ dormant
//	   ▲                               │   ▲                   │  │
//	   └─────destination returns───────┘   └───────call────────┘  │
//	   └──────────────────────────────────────────────────────────┘
//
// A call to a dormant name waits until the agent learns of it from the sidecar's metrics, or else until a timeout. Names
// that may get occasional calls therefore stay longer.
const (
	// keepDeleted is how long the placeholder of a deleted destination outlives its last call.
	keepDeleted = 5 * time.Minute
	// keepUnknown applies to the other placeholders, and to those that a call has brought back.
	keepUnknown = 24 * time.Hour

	// maxWoken limits the placeholders that one report of waiting calls brings back.
	maxWoken = 64

	// A released name keeps its state for keepReleased, in case its client is reconnecting.
	keepReleased = 30 * time.Second
	maxReleased  = 1 << 16
	// maxNamespaceReleased is one namespace's share of maxReleased.
	maxNamespaceReleased = maxReleased / 2
)

// unservedName is the state of a requested name that nothing serves.
type unservedName struct {
	idleSince  time.Time // zero until the next [Compiler.ExpireClusters]
	releasedAt time.Time // likewise
	wasServed  bool
	isRevived  bool
	isWoken    bool // by [Compiler.WakeClusters], so it may have had no call
	wasDormant bool // when it was released
}

// unservedNames holds the requested names that nothing serves. It is guarded by Compiler.mu.
type unservedNames struct {
	active, released map[requestID]*unservedName
	dormant          map[requestID]bool
	numReleased      map[string]int // by namespace
}

func newUnservedNames() unservedNames {
	return unservedNames{map[requestID]*unservedName{}, map[requestID]*unservedName{}, map[requestID]bool{}, map[string]int{}}
}

// add starts to track a name that had no clients.
func (u unservedNames) add(id requestID, wasServed bool) {
	if u.active[id] = u.released[id]; u.active[id] == nil {
		u.active[id] = &unservedName{wasServed: wasServed}
	}
	u.active[id].wasDormant = false
	u.forgetReleased(id)
}

func (u unservedNames) forgetReleased(id requestID) {
	if u.released[id] == nil {
		return
	}
	delete(u.released, id)
	u.numReleased[id.namespace]--
	if u.numReleased[id.namespace] == 0 {
		delete(u.numReleased, id.namespace)
	}
}

// wasDormant reports whether a name is dormant, or was when its last client disconnected.
func (u unservedNames) wasDormant(id requestID) bool {
	return u.dormant[id] || u.released[id] != nil && u.released[id].wasDormant
}

// release stops tracking a name that has lost its last client.
func (u unservedNames) release(id requestID) {
	n := u.active[id]
	if u.dormant[id] {
		n = &unservedName{wasServed: true, wasDormant: true}
	}
	if n != nil && len(u.released) < maxReleased && u.numReleased[id.namespace] < maxNamespaceReleased {
		u.forgetReleased(id)
		u.numReleased[id.namespace]++
		n.releasedAt, u.released[id] = time.Time{}, n
	}
	delete(u.active, id)
	delete(u.dormant, id)
}

// isUnserved reports whether a name has no cluster, or one for a deleted destination. c.mu must be held.
func (c *Compiler) isUnserved(id requestID) bool {
	q := c.requested[id]
	return q != nil && q.isGone || !c.isServed(id)
}

// trackServed updates the state of a name whose cluster was just compiled. c.mu must be held.
func (c *Compiler) trackServed(id requestID) {
	switch {
	case c.placeholders[id] == nil:
	case !c.isUnserved(id):
		c.wake(id)
		delete(c.unserved.active, id)
	case c.unserved.active[id] == nil && !c.unserved.dormant[id]:
		c.unserved.active[id] = &unservedName{wasServed: true}
	}
}

// setGone records whether a requested cluster's destination is missing. c.mu must be held.
func (c *Compiler) setGone(q *requestedCluster, isGone bool) {
	if q.isGone && !isGone {
		c.wake(q.requestID)
	}
	if n := c.unserved.active[q.requestID]; n != nil && q.isGone != isGone {
		n.idleSince = time.Time{}
	}
	q.isGone = isGone
}

// wake restores the placeholders of a name, if it is dormant. c.mu must be held.
func (c *Compiler) wake(id requestID) {
	if !c.unserved.dormant[id] {
		return
	}
	delete(c.unserved.dormant, id)
	c.unserved.active[id] = &unservedName{wasServed: true}
	for socket := range c.placeholders[id] {
		c.publishFallback(id, socket)
	}
}

// makeDormant removes all clusters with an unserved name. c.mu must be held.
func (c *Compiler) makeDormant(id requestID) {
	delete(c.unserved.active, id)
	c.unserved.dormant[id] = true
	c.removeCluster(id.name, xds.DemandScope(id.namespace))
	for socket := range c.placeholders[id] {
		c.remove(xds.Cluster, id.name, xds.FallbackScope(id.namespace, socket))
	}
}

// publishFallback publishes the placeholder that applies while a name has no cluster. c.mu must be held.
func (c *Compiler) publishFallback(id requestID, socket string) {
	placeholder := envoy.PlaceholderCluster(clustername.Parse(id.name), id.namespace+"/"+AnyPod, socket)
	c.publish(xds.Cluster, id.name, xds.FallbackScope(id.namespace, socket), placeholder)
}

// ExpireClusters removes the placeholders that are no longer called, and the rules that no client needs. Call it every few
// seconds while the directory is up to date. The names stay requested, and get a cluster as soon as something serves them.
func (c *Compiler) ExpireClusters(now time.Time) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	if changes := c.routes.Expire(now); len(changes.Callers) > 0 {
		r := c.resolver(c.dir)
		c.followRoutes(r, changes)
		c.dependents.compileStale(r)
	}
	c.expireKeptPods(now)
	for id, n := range c.unserved.active {
		keep := keepUnknown
		switch q := c.requested[id]; {
		case q == nil:
		case q.ref.Number.IsValid() && !q.isGone:
			continue // a direct call would fail immediately
		case q.isGone && !n.isRevived && (n.wasServed || q.ref.Number.IsValid()):
			keep = keepDeleted
		}
		if hasElapsed(&n.idleSince, now, keep) {
			c.makeDormant(id)
		}
	}
	for id, n := range c.unserved.released {
		if hasElapsed(&n.releasedAt, now, keepReleased) {
			c.unserved.forgetReleased(id)
		}
	}
	return c.takeUpdate()
}

// hasElapsed reports whether a period has passed. It starts the period if since is zero.
func hasElapsed(since *time.Time, now time.Time, period time.Duration) bool {
	if since.IsZero() {
		*since = now
	}
	return now.Sub(*since) >= period
}

// KeepClusters records that clients in the namespace have called some names, so that those which nothing serves keep or
// regain their placeholders.
func (c *Compiler) KeepClusters(namespace string, names []string) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range names {
		id := requestID{namespace, name}
		wasDormant := c.unserved.dormant[id]
		c.wake(id)
		if n := c.unserved.active[id]; n != nil {
			n.idleSince = time.Time{}
			n.isRevived = n.isRevived || n.isWoken || wasDormant
		}
	}
	return c.takeUpdate()
}

// WakeClusters restores the expired placeholders that a namespace's calls to some gRPC services may be waiting for.
// Envoy neither requests such a name again nor reports it, so all names of those services qualify.
func (c *Compiler) WakeClusters(namespace string, services []string) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	woken := 0
	for id := range c.unserved.dormant {
		if id.namespace != namespace || !slices.Contains(services, clustername.Parse(id.name).GRPC) {
			continue
		}
		c.wake(id)
		c.unserved.active[id].isWoken = true
		woken++
		if woken == maxWoken {
			break
		}
	}
	return c.takeUpdate()
}

// IsUnknownCluster reports whether a requested name has a placeholder, and has never been served.
func (c *Compiler) IsUnknownCluster(namespace, name string) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	n := c.unserved.active[requestID{namespace, name}]
	return n != nil && !n.wasServed
}

// IsExpiredCluster reports whether [Compiler.ExpireClusters] has removed the placeholder of a requested name.
func (c *Compiler) IsExpiredCluster(namespace, name string) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.unserved.dormant[requestID{namespace, name}]
}
