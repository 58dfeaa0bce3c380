package resources

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

const (
	// maxIdleKept limits the destinations that remember their pods although no cluster uses them.
	maxIdleKept = 4096
	// keepRefusing is how long a destination with an [endpoints.Refusal] keeps its pods. The agent cannot tell when the last
	// of its older connections ends.
	keepRefusing = 24 * time.Hour
)

// keptPods has the pods that the open connections to one destination keep. All clusters of the destination share it,
// because a connection's calls can move to another cluster when its Service is deleted. It outlives them for keepDeleted,
// in case their sidecar is reconnecting.
type keptPods struct {
	endpoints.LastReady
	key        string
	clusters   int
	isHeadless bool             // it was, when it last existed
	clusterIPs []netip.AddrPort // of a route backend
	// updatedUntil is when the last cluster stopped updating it, and zero while one does.
	updatedUntil             time.Time
	idleSince, refusingSince time.Time // zero until the next [Compiler.ExpireClusters]
}

// keptIndex has the [keptPods] of all destinations. It is guarded by Compiler.mu, and the zero value is empty.
type keptIndex struct {
	byKey    map[string]*keptPods
	idle     map[string]*keptPods // those without clusters
	refusing map[string]*keptPods // those whose clusters have an [endpoints.Refusal]
	backends map[clustername.Backend]*keptBackend
	changes  KeptChanges
}

// The keys of the three kinds of destination. The state file has them.
func keyOfNumber(number netip.Addr) string { return number.String() }

func keyOfAuthority(namespace, authority string) string { return namespace + " " + authority }

func keyOfBackend(b clustername.Backend) string {
	return clustername.Backend{Service: b.Service, Port: b.Port}.String()
}

// hold returns the pods of a destination for one more cluster.
func (x *keptIndex) hold(key string) *keptPods {
	k := x.byKey[key]
	if k == nil {
		k = &keptPods{key: key}
		put(&x.byKey, key, k)
	}
	k.clusters++
	delete(x.idle, key)
	return k
}

func (x *keptIndex) release(k *keptPods) {
	k.clusters--
	if k.clusters == 0 {
		x.setRefusing(k, false)
		x.addIdle(k)
	}
}

// addIdle remembers pods that no cluster uses, if there are any and there is room.
func (x *keptIndex) addIdle(k *keptPods) {
	if !k.HasPods() || len(x.idle) >= maxIdleKept {
		delete(x.byKey, k.key)
		return
	}
	k.updatedUntil = time.Now()
	k.idleSince = time.Time{}
	put(&x.byKey, k.key, k)
	put(&x.idle, k.key, k)
}

func (x *keptIndex) setRefusing(k *keptPods, isRefusing bool) {
	if isRefusing {
		put(&x.refusing, k.key, k)
		return
	}
	delete(x.refusing, k.key)
	k.refusingSince = time.Time{}
}

// expireKeptPods forgets the pods that have been kept for long enough. c.mu must be held.
func (c *Compiler) expireKeptPods(now time.Time) {
	x := &c.keptPods
	for key, k := range x.idle {
		if hasElapsed(&k.idleSince, now, keepDeleted) {
			delete(x.idle, key)
			delete(x.byKey, key)
			x.changes.OfReady++
		}
	}
	expired := map[*keptPods]bool{}
	for _, k := range x.refusing {
		if hasElapsed(&k.refusingSince, now, keepRefusing) {
			k.LastReady = endpoints.LastReady{}
			expired[k] = true
			x.changes.OfUnready++
		}
	}
	if len(expired) == 0 {
		return
	}
	for _, q := range c.requested {
		if expired[q.kept] {
			c.dependents.mark(&q.dependent)
		}
	}
	for _, w := range x.backends {
		if expired[w.pods] {
			c.dependents.mark(&w.dependent)
		}
	}
	c.dependents.compileStale(c.resolver(c.dir))
}

// update gives a target without endpoints the pods that were ready last.
func (x *keptIndex) update(r *endpoints.Resolver, k *keptPods, t *endpoints.Target, isShared bool) {
	now := time.Now()
	if !k.updatedUntil.IsZero() && !t.HasReady() {
		now = k.updatedUntil // later connections may never have had a pod
	}
	k.updatedUntil = time.Time{}
	wasKeeping := k.IsKeeping()
	switch {
	case !r.KeepOpenConnections(&k.LastReady, t, isShared, now):
	case wasKeeping || k.IsKeeping():
		x.changes.OfUnready++
	default:
		x.changes.OfReady++
	}
}

// inheritFromBackend is for a cluster of a deleted Service, whose calls went to the backend of its route until now. c.mu must
// be held.
func (c *Compiler) inheritFromBackend(q *requestedCluster, t *endpoints.Target) {
	if from := c.formerBackend(q.ref, t); from != nil {
		q.kept.LastReady = from.Clone()
		q.kept.updatedUntil = from.updatedUntil
	}
}

// formerBackend returns the pods of a backend that no table uses any longer, or nil. c.mu must be held.
func (c *Compiler) formerBackend(ref clustername.Ref, t *endpoints.Target) *keptPods {
	if !ref.Number.IsValid() {
		for _, subject := range t.Subjects {
			backend := clustername.Backend{Service: subject.Service, Port: cmp.Or(t.Port, 80)}
			if k := c.keptPods.idle[keyOfBackend(backend)]; k != nil {
				return k
			}
		}
		return nil
	}
	to, _ := c.options.Destination(ref.Number)
	for _, k := range c.keptPods.idle {
		if slices.Contains(k.clusterIPs, to) {
			return k
		}
	}
	return nil
}

// holdKeptPods gives a new requested cluster the pods of its destination. c.mu must be held.
func (c *Compiler) holdKeptPods(q *requestedCluster) {
	if q.ref.Number.IsValid() {
		q.kept = c.keptPods.hold(keyOfNumber(q.ref.Number))
	} else {
		q.kept = c.keptPods.hold(keyOfAuthority(q.namespace, q.ref.Authority))
	}
}

// releaseKeptPods undoes [Compiler.holdKeptPods]. c.mu must be held.
func (c *Compiler) releaseKeptPods(q *requestedCluster) {
	c.keptPods.release(q.kept)
	if q.kept.clusters == 0 {
		c.setKeptSplit(q, false)
	}
}

// keepOpenConnections gives the target of a requested cluster the pods that were ready last, if it has no endpoints. c.mu
// must be held.
func (c *Compiler) keepOpenConnections(r *endpoints.Resolver, q *requestedCluster, t *endpoints.Target) {
	if q.ref.IsTunnel() { // an open tunnel needs no cluster
		return
	}
	if t.Reason == "" {
		q.kept.isHeadless = q.isHeadless
	} else if !q.kept.HasPods() {
		c.inheritFromBackend(q, t)
	}
	c.keptPods.update(r, q.kept, t, q.ref.IsShared())
	if q.ref.Number.IsValid() || q.kept.isHeadless {
		t.Refusal = endpoints.Refusal{} // the kernel decides about new connections
	}
	c.keptPods.setRefusing(q.kept, t.Refusal != endpoints.Refusal{})
	isSplit := q.kept.IsKeeping() && q.kept.IsSplit()
	isPerService := q.ref.Kind == clustername.Redirected && q.ref.GRPC != "" && !q.ref.IsShared()
	if isPerService || !isSplit {
		c.setKeptSplit(q, isSplit)
	}
}

// setKeptSplit records whether a cluster's destination stays split, even if its Service is gone. c.mu must be held.
func (c *Compiler) setKeptSplit(q *requestedCluster, isSplit bool) {
	if !isSplit {
		c.routes.KeepSplit(q.kept.key, netip.AddrPort{})
	} else if to, ok := c.options.Destination(q.ref.Number); ok {
		c.routes.KeepSplit(q.kept.key, to)
	}
}

// keepBackend gives the target of a route backend the pods that were ready last, if it has no endpoints. A Service no
// longer tells about pods that it does not select, so the backend watches them itself. c.mu must be held.
func (c *Compiler) keepBackend(r *endpoints.Resolver, service *nodecache.KubeService, name clustername.Backend, t *endpoints.Target) {
	if name.Mirror != "" {
		return
	}
	w := c.keptPods.backends[name]
	if w == nil {
		w = &keptBackend{dependent: dependent{key: name.String()}, pods: c.keptPods.hold(keyOfBackend(name))}
		w.compile = func(r *endpoints.Resolver) {
			c.compileBackends(r, name.Service, true)
			c.recompileBackends(&invalidation{services: []nodecache.Name{name.Service}})
		}
		put(&c.keptPods.backends, name, w)
	}
	w.pods.clusterIPs = nil
	for _, ip := range service.ClusterIPs {
		w.pods.clusterIPs = append(w.pods.clusterIPs, netip.AddrPortFrom(ip.Unmap(), name.Port))
	}
	c.keptPods.update(r, w.pods, t, false)
	c.keptPods.setRefusing(w.pods, t.IsUnready)
	c.dependents.set(&w.dependent, t.Subjects)
}

// keptBackend has the pods that the open connections to a route backend keep.
type keptBackend struct {
	dependent
	pods *keptPods
}

// releaseKeptBackend undoes [Compiler.keepBackend]. c.mu must be held.
func (c *Compiler) releaseKeptBackend(name clustername.Backend) {
	w := c.keptPods.backends[name]
	if w == nil {
		return
	}
	delete(c.keptPods.backends, name)
	c.dependents.remove(&w.dependent)
	c.keptPods.release(w.pods)
}

// KeptAddrs returns the addresses of the Services whose open connections would survive their deletion, or have.
func (c *Compiler) KeptAddrs() map[netip.Addr]bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	addrs := map[netip.Addr]bool{}
	for key, k := range c.keptPods.byKey {
		staysSplit := c.routes.StaysSplit(key)
		hasEndpoints := k.clusters > 0 && !k.IsKeeping()
		if !k.HasPods() || k.IsSplit() && !staysSplit && !hasEndpoints {
			continue
		}
		for _, to := range k.clusterIPs {
			addrs[to.Addr()] = true
		}
		number, err := netip.ParseAddr(key)
		if err != nil {
			continue
		}
		if to, ok := c.options.Destination(number); ok {
			addrs[to.Addr()] = true
		}
	}
	return addrs
}
