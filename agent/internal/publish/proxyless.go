package publish

import (
	"maps"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// clusterLoadTime is how long proxyless clients get to load a new cluster before a route sends calls to it. Loading
// takes two round trips to the agent.
const clusterLoadTime = 500 * time.Millisecond

// awaitTime is how long a client gets to subscribe to the clusters of a new listener.
const awaitTime = 30 * time.Second

// newDialer returns the handler for the listeners and clusters that a client subscribes to by name.
func (p *Publisher) newDialer(client resources.Client, use *namespaceUse) ads.SubscriptionHandler {
	r := &proxylessRequests{
		publisher: p, namespace: client.Namespace, isGRPC: client.Proxyless, use: use,
		names: map[xds.ID]struct{}{}, awaited: map[xds.ID]time.Time{},
	}
	p.mu.Lock()
	defer p.unlock()
	r.set = p.addNameSetLocked(use, r)
	return r
}

// proxylessRequests tracks the names that a proxyless client subscribes to on one stream. It implements
// [ads.SubscriptionHandler].
type proxylessRequests struct {
	// Read-only.
	publisher *Publisher
	namespace string
	isGRPC    bool // not Envoy or a tool

	// Publisher.mu guards the fields below.
	use   *namespaceUse
	set   *nameSet
	names map[xds.ID]struct{} // without scope
	// awaited has the clusters in names to which the client has yet to subscribe. A listener is added with its clusters,
	// because listeners could otherwise take the room that their clusters need.
	awaited map[xds.ID]time.Time
	closed  bool
}

// Ask publishes the resources that the client needs to call the names.
func (r *proxylessRequests) Ask(t xds.Type, names []string) {
	names = slices.DeleteFunc(slices.Clone(names), func(n string) bool { return !resources.IsProxylessName(t, n) })
	level := intake.NewNames
	if t == xds.Cluster && r.isGRPC { // a listener that the client already has routes calls to it
		level = intake.KnownNames
	}
	r.publisher.inBatches(names, namesPerLock, func(batch []string) {
		if r.closed {
			return
		}
		var added []xds.ID
		for _, id := range idsOf(t, batch) {
			delete(r.awaited, id)
			if !r.holdsLocked(id) && len(r.names)-len(r.awaited)+len(added) < maxProxylessNames {
				added = append(added, id)
			}
		}
		r.set.admitLocked(added, level, largeNameBytes, r.takeLocked)
		for _, id := range added {
			r.set.markRequestedLocked(id)
		}
	})
}

// takeLocked implements [nameHolder].
func (r *proxylessRequests) takeLocked(ids []xds.ID) {
	ids = ids[:min(len(ids), max(maxProxylessNames-len(r.names)+len(r.awaited), 0))]
	r.addLocked(xds.Cluster, ids)
	listeners := r.addLocked(xds.Listener, ids)
	if !r.isGRPC || len(listeners) == 0 {
		return
	}
	p := r.publisher
	p.compiler.StageProxylessRoutes(r.namespace, listeners, func(step func() xds.Update) {
		time.AfterFunc(clusterLoadTime, func() { p.update(step) })
	})
	var clusters []string
	for _, listener := range listeners {
		clusters = append(clusters, p.compiler.ListenerClusters(r.namespace, listener)...)
	}
	r.awaitLocked(clusters)
}

// addLocked publishes the new names of one type, and returns them.
func (r *proxylessRequests) addLocked(t xds.Type, ids []xds.ID) (added []string) {
	p := r.publisher
	for _, id := range ids {
		if id.Type == t && !r.holdsLocked(id) {
			r.names[id] = struct{}{}
			p.addNameLocked(r.use, id.Name)
			added = append(added, id.Name)
		}
	}
	if len(added) > 0 {
		p.publishLocked(p.compiler.AddProxylessNames(p.o.Directory, r.namespace, t, added))
	}
	return added
}

// awaitLocked adds clusters to which the client is about to subscribe.
func (r *proxylessRequests) awaitLocked(clusters []string) {
	var ids []xds.ID
	for _, id := range clusterIDs(clusters) {
		if r.holdsLocked(id) || len(r.awaited) >= maxProxylessNames || !resources.IsProxylessName(id.Type, id.Name) {
			continue
		}
		ids = append(ids, id)
		if !r.set.wasRequestedLocked(id) {
			r.awaited[id] = time.Now()
		}
	}
	r.addLocked(xds.Cluster, ids)
	r.set.forgetLocked(ids)
}

// expireLocked drops the clusters to which the client has not subscribed in time.
func (r *proxylessRequests) expireLocked(now time.Time) {
	var late []xds.ID
	for id, since := range r.awaited {
		if now.Sub(since) > awaitTime {
			late = append(late, id)
		}
	}
	r.releaseLocked(late)
}

// heldLocked implements [nameHolder].
func (r *proxylessRequests) heldLocked() []xds.ID { return slices.Collect(maps.Keys(r.names)) }

// holdsLocked implements [nameHolder].
func (r *proxylessRequests) holdsLocked(id xds.ID) bool {
	_, ok := r.names[id]
	return ok
}

// usersLocked implements [nameHolder].
func (r *proxylessRequests) usersLocked(ids []xds.ID) (listeners []xds.ID) {
	clusters := map[string]bool{}
	for _, id := range ids {
		if id.Type == xds.Cluster {
			clusters[id.Name] = true
		}
	}
	if len(clusters) == 0 {
		return nil
	}
	isAmong := func(cluster string) bool { return clusters[cluster] }
	for id := range r.names {
		if id.Type == xds.Listener && slices.ContainsFunc(r.publisher.compiler.ListenerClusters(r.namespace, id.Name), isAmong) {
			listeners = append(listeners, id)
		}
	}
	return listeners
}

// explainLocked implements [nameHolder]. Only a listener can make a gRPC client's calls fail with a reason.
func (r *proxylessRequests) explainLocked(id xds.ID, reason string) *explanation {
	if !r.isGRPC || id.Type != xds.Listener {
		return nil
	}
	id.Scope = resources.RefusedListenerScope(r.namespace)
	e := r.publisher.addExplanationLocked(id, reason, func() (*xds.Resource, error) {
		return resources.RefusedListener(r.namespace, id.Name, reason)
	})
	if e != nil {
		r.awaitLocked([]string{clustername.ForNoEndpoints(e.reason).Name})
	}
	return e
}

// Drop removes names that the client no longer subscribes to.
func (r *proxylessRequests) Drop(t xds.Type, names []string) {
	r.publisher.inBatches(names, namesPerLock, func(batch []string) {
		r.releaseLocked(idsOf(t, batch))
		r.set.forgetLocked(idsOf(t, batch))
	})
}

// releaseLocked implements [nameHolder].
func (r *proxylessRequests) releaseLocked(ids []xds.ID) {
	p := r.publisher
	for _, t := range []xds.Type{xds.Listener, xds.Cluster} {
		var dropped []string
		for _, id := range ids {
			if id.Type == t && r.holdsLocked(id) {
				if _, isAwaited := r.awaited[id]; !isAwaited {
					r.set.markRequestedLocked(id)
				}
				delete(r.names, id)
				delete(r.awaited, id)
				p.removeNameLocked(r.use, id.Name)
				dropped = append(dropped, id.Name)
			}
		}
		if len(dropped) > 0 {
			p.publishLocked(p.compiler.RemoveProxylessNames(r.namespace, t, dropped))
		}
	}
}

// Close releases all names when the stream ends.
func (r *proxylessRequests) Close() {
	names := map[xds.Type][]string{}
	r.publisher.mu.Lock()
	r.closed = true
	r.set.closeLocked()
	for id := range r.names {
		names[id.Type] = append(names[id.Type], id.Name)
	}
	r.publisher.unlock()
	for t, of := range names {
		r.Drop(t, of)
	}
}
