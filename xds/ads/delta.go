package ads

import (
	"sync"
	"time"
	"unique"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// receiveEndpointAck is the fast path for the most frequent request: an EDS ACK with no further CLAs pending. No other
// type depends on this ACK, so the sending goroutine is not woken. For any other request it does nothing and returns
// false.
func (st *stream) receiveEndpointAck(req *discovery.DeltaDiscoveryRequest) bool {
	names := len(req.GetResourceNamesSubscribe()) + len(req.GetResourceNamesUnsubscribe()) + len(req.GetInitialResourceVersions())
	if names > 0 || req.GetErrorDetail() != nil || req.GetTypeUrl() != xds.Endpoint.URL() {
		return false
	}
	st.server.mu.RLock()
	defer st.server.mu.RUnlock()
	st.mu.Lock()
	defer st.mu.Unlock()
	ts := &st.types[xds.Endpoint]
	if !ts.inFlight || ts.isPending() || ts.quarantine != nil {
		return false
	}
	st.handleReply(xds.Endpoint, req.GetResponseNonce(), nil)
	return true
}

func (st *stream) receiveDelta(req *discovery.DeltaDiscoveryRequest) error {
	t, ok, err := st.identifyRequest(req.GetTypeUrl(), req.GetNode())
	if err != nil || !ok {
		return err
	}
	if t == xds.Runtime {
		st.takeLeaseSubscription(req)
	}
	if t == xds.Cluster {
		st.takeModuleReply(req)
	}
	subscribe, unsubscribe, initial := req.GetResourceNamesSubscribe(), req.GetResourceNamesUnsubscribe(), req.GetInitialResourceVersions()
	if err := checkNumNames(t, max(len(subscribe), len(unsubscribe), len(initial)), maxDeltaNames); err != nil {
		return err
	}
	onDemand := t == xds.Cluster && st.isOnDemand()
	if onDemand {
		st.demandClusters(subscribe, initial)
	}
	if t == xds.Secret && st.view.HeldSecrets != nil && len(subscribe) > 0 {
		st.view.HeldSecrets(initial)
	}
	st.notifySubscribed(t, subscribe)
	if report := st.applyDelta(t, req); report != nil {
		report()
	}
	if onDemand && len(unsubscribe) > 0 {
		st.view.Demand.Drop(unsubscribe)
	}
	st.notifyUnsubscribed(t, unsubscribe)
	if len(subscribe)+len(unsubscribe)+len(initial) == 0 {
		return nil
	}
	return st.checkMissingNames(t, subscribe)
}

func (st *stream) applyDelta(t xds.Type, req *discovery.DeltaDiscoveryRequest) func() {
	st.server.mu.RLock()
	defer st.server.mu.RUnlock()
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.firstRequest.IsZero() {
		st.firstRequest = time.Now()
	}
	ts := &st.types[t]
	first := !ts.requested
	ts.requested = true
	// Prevent a response from being built while yieldLocks has released the locks.
	ts.applying = true
	// A request with a stale nonce is not an ACK, but its subscription changes still apply (xDS protocol, incremental).
	report := st.handleReply(t, req.GetResponseNonce(), req.GetErrorDetail())
	for i, name := range req.GetResourceNamesUnsubscribe() {
		st.unsubscribe(t, name)
		st.yieldLocks(i)
	}
	if first && len(req.GetResourceNamesSubscribe()) == 0 && t.HasWildcard() {
		st.subscribeWildcard(t, false)
	}
	for i, name := range req.GetResourceNamesSubscribe() {
		st.subscribe(t, name)
		st.yieldLocks(i)
	}
	if first && len(req.GetInitialResourceVersions()) > 0 {
		st.reconnected = true
		i := 0
		var all table.Hash
		for name, version := range req.GetInitialResourceVersions() {
			version = limitVersion(version)
			all = all.With(name, version)
			if st.view.Demand != nil && t == xds.Cluster && !st.subscribesTo(ts, name) {
				st.resubscribe(name)
			}
			st.addInitialVersion(t, name, version)
			st.yieldLocks(i)
			i++
		}
		// These are the resources that the client last accepted. If the type had no other resources, their hash is the
		// version of that response.
		ts.ackedVersion = all.Short()
		if len(ts.notFound) == 0 {
			ts.notFound = nil // its names have moved to unconfirmed, and maps do not shrink
		}
	}
	if first {
		st.restoreRejections(t)
	}
	ts.toSend.Subtract(ts.withheld)
	ts.applying = false
	if first && t == xds.Route {
		st.replaceUnusableListeners()
	}
	return report
}

// maxVersion is the length above which a version that a client holds cannot be from this server.
const maxVersion = 64

func limitVersion(version string) string {
	if len(version) > maxVersion {
		return "invalid"
	}
	return version
}

// resubscribe restores the subscription to a cluster that the server pushed to the client on an earlier stream; see
// [Server.SubscribeClusters].
func (st *stream) resubscribe(name string) {
	tb, ts := &st.server.table, &st.types[xds.Cluster]
	id, ok := tb.ID(name)
	switch {
	case !ok:
		put(&ts.missing, name, struct{}{})
	case tb.Resolve(xds.Cluster, id, &st.scopes, false) == nil: // not covered by the wildcard
		ts.subscribed.Set(id)
	}
}

// subscribe subscribes the client to a name. The resource is always resent, because the client may have dropped its
// copy.
func (st *stream) subscribe(t xds.Type, name string) {
	ts, tb := &st.types[t], &st.server.table
	if name == wildcard {
		st.subscribeWildcard(t, ts.wildcard)
		return
	}
	id, ok := tb.ID(name)
	if ok {
		ts.subscribed.Set(id)
		if tb.Resolve(t, id, &st.scopes, true) != nil {
			ts.toRemove.Clear(id)
			ts.toSend.Set(id)
			delete(ts.clientVersions, id)
			ts.stopWithholding(id)
			delete(ts.notFound, name)
			return
		}
		ts.forget(id)
	} else {
		name = st.share(name)
		put(&ts.missing, name, struct{}{})
	}
	ts.addNotFound(name)
}

// addNotFound queues a removal for the name, unless the resource may still be published.
func (ts *typeState) addNotFound(name string) {
	if _, ok := ts.unconfirmed[name]; !ok {
		put(&ts.notFound, name, struct{}{})
	}
}

func (st *stream) unsubscribe(t xds.Type, name string) {
	ts, tb := &st.types[t], &st.server.table
	if name == wildcard {
		if ts.wildcard {
			st.unsubscribeWildcard(t)
		}
		return
	}
	if !st.subscribesTo(ts, name) {
		return
	}
	delete(ts.missing, name)
	delete(ts.notFound, name)
	id, ok := tb.ID(name)
	if ok {
		ts.subscribed.Clear(id)
	}
	if ts.wildcard && ok && tb.Resolve(t, id, &st.scopes, false) != nil {
		// The client cannot tell whether its wildcard covers the name, so it needs a response (xDS protocol,
		// "Unsubscribing From Resources").
		ts.toSend.Set(id)
		return
	}
	if ok {
		ts.forget(id)
	}
	if ts.wildcard {
		ts.addNotFound(name)
	} else {
		delete(ts.unconfirmed, name)
	}
}

// addInitialVersion records a resource that the client holds from an earlier stream.
func (st *stream) addInitialVersion(t xds.Type, name, version string) {
	ts, tb := &st.types[t], &st.server.table
	named := st.subscribesTo(ts, name)
	if !named && !ts.wildcard {
		return
	}
	if id, ok := tb.ID(name); ok {
		if e := tb.Resolve(t, id, &st.scopes, named); e != nil {
			ts.held.Set(id)
			ts.acked.ids.Set(id)
			switch {
			case e.Resource.Version != version && st.scopes.IsFallback(e) && !tb.WasRemoved(t, id, &st.scopes):
				// Send the fallback only once the cluster is known not to exist.
				ts.toSend.Clear(id)
				put(&ts.unconfirmed, name, version)
			case st.mayKeep(e.Resource, version):
				ts.setClientVersion(id, version)
				ts.toSend.Clear(id)
			case e.Resource.Version != version:
				ts.setClientVersion(id, version)
				ts.toSend.Set(id) // the request does not subscribe to a cluster that was pushed
			case !st.isWarming(t, id):
				ts.toSend.Clear(id)
			}
			return
		}
		if tb.WasRemoved(t, id, &st.scopes) {
			delete(ts.notFound, name)
			ts.held.Set(id)
			ts.toRemove.Set(id)
			return
		}
	}
	delete(ts.notFound, name)
	put(&ts.unconfirmed, st.share(name), st.share(version))
}

// share returns a copy of a name or version that other streams can use too. After a restart, all clients can reconnect
// before their resources are published, and each stream must keep the same strings. Both locks must be held.
func (st *stream) share(text string) string {
	if st.server.ready {
		return text
	}
	return unique.Make(text).Value()
}

// sendFallbacks replaces clusters from an earlier stream with their fallbacks, once those clusters are known not to
// exist. Both locks must be held.
func (st *stream) sendFallbacks() {
	ts, tb := &st.types[xds.Cluster], &st.server.table
	if !st.scopes.HasFallback() {
		return
	}
	for name, version := range ts.unconfirmed {
		id, ok := tb.ID(name)
		if !ok || tb.Resolve(xds.Cluster, id, &st.scopes, ts.subscribed.Has(id)) == nil {
			continue
		}
		delete(ts.unconfirmed, name)
		ts.setClientVersion(id, version)
		ts.toSend.Set(id)
	}
}

// entryLists pools the slices used to build responses. Without it, clients that connect simultaneously would each
// allocate a slice of all resources.
var entryLists = sync.Pool{New: func() any { return new([]*table.Entry) }}

// buildDelta builds the next response of a type. It returns false if there is nothing to
// send. Both locks must be held.
func (st *stream) buildDelta(t xds.Type, sel selection) (table.Response, bool) {
	ts, tb := &st.types[t], &st.server.table
	ts.carried.Reset()
	if !ts.isPending() && ts.sentVersion != "" {
		return table.Response{}, false
	}
	var removed []string
	list := entryLists.Get().(*[]*table.Entry)
	entries := *list
	defer func() {
		clear(entries)
		*list = entries[:0]
		entryLists.Put(list)
	}()
	size, entriesSize := 0, 0
	fits := func(n int) bool {
		if size > 0 && size+n > maxResponse {
			return false
		}
		size += n
		return true
	}
	if sel.additions {
		for id := range ts.toSend.Except(sel.without) {
			e := st.entryToSend(t, id)
			if e != nil {
				if !fits(e.Size(true)) {
					break
				}
				delete(ts.clientVersions, id)
				ts.held.Set(id)
				ts.carried.Set(id)
				entries = append(entries, e)
			}
			ts.toSend.Clear(id)
		}
		entriesSize = size
	}
	st.trackSent(t, ts.carried)
	if t == xds.Secret {
		clear(ts.notFound)
	}
	for name := range ts.notFound {
		if !fits(len(name) + 4) {
			break
		}
		delete(ts.notFound, name)
		removed = append(removed, name)
	}
	if sel.removals {
		// Never remove a CLA before its cluster.
		var clustersToRemove table.IDSet
		var unconfirmedClusters map[string]string
		if cds := &st.types[xds.Cluster]; t == xds.Endpoint {
			clustersToRemove, unconfirmedClusters = cds.toRemove, cds.unconfirmed
		}
		for id := range ts.toRemove.Except(clustersToRemove) {
			name := tb.Name(id)
			if !fits(len(name) + 4) {
				break
			}
			ts.forget(id)
			ts.carried.Set(id)
			removed = append(removed, name)
		}
		for name := range ts.unconfirmed {
			if _, ok := unconfirmedClusters[name]; ok {
				continue
			}
			if !sel.complete || !fits(len(name)+4) {
				break
			}
			delete(ts.unconfirmed, name)
			removed = append(removed, name)
		}
	}
	version := tb.Version(t, &st.scopes)
	if due := ts.responseDue && sel.additions; !due && len(entries)+len(removed) == 0 {
		if ts.sentVersion == "" && ts.isUpToDate() {
			ts.sentVersion, ts.ackedVersion = version, version
		}
		return table.Response{}, false
	}
	r := table.Response{Type: t, Version: version, Nonce: st.startResponse(ts, version), Removed: removed}
	st.setEntries(&r, entries, entriesSize)
	return r, true
}

// isUpToDate reports whether a reconnected client already holds every resource that it subscribes to, and so needs no
// response.
func (ts *typeState) isUpToDate() bool {
	return !ts.held.IsEmpty() && ts.toSend.IsEmpty() && ts.toRemove.IsEmpty() && ts.withheld.IsEmpty() &&
		len(ts.notFound)+len(ts.unconfirmed)+len(ts.missing) == 0
}
