package ads

import (
	"slices"
	"strconv"
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/grpclibrary"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// selection specifies which changes a response may contain.
type selection struct {
	additions bool
	removals  bool
	without   table.IDSet // additions to hold back
	complete  bool        // resources missing from the table are known not to exist
}

// nextResponses builds the responses that may be sent now, in order. If a response is still held back at deadline, the
// stream must end. The caller must call nextResponses again at recheck, even if nothing has changed. A zero time means
// never.
//
// All types are handled in one critical section, so that continuous endpoint changes cannot starve route updates.
func (st *stream) nextResponses() (responses []table.Response, deadline, recheck time.Time) {
	st.server.mu.RLock()
	defer st.server.mu.RUnlock()
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.firstRequest.IsZero() {
		return nil, deadline, recheck
	}
	if !st.server.ready {
		return nil, st.firstRequest.Add(st.server.opts.HoldLimit), recheck
	}
	if r, ok := st.nextLeaseResponse(); ok {
		responses = append(responses, r)
	}
	if r, ok := st.nextModuleResponse(); ok {
		responses = append(responses, r)
	}
	if st.needsInitialClustersLocked() {
		return responses, deadline, time.Now() // the server has only just become ready
	}
	now, completeness := time.Now(), st.server.table.Completeness(&st.scopes)
	complete := completeness == xds.Complete
	deadline = st.waitForCompleteness(completeness == xds.Pending && st.mayLackResources())
	build := st.buildSotW
	if st.delta {
		build = st.buildDelta
	}
	cds, eds := &st.types[xds.Cluster], &st.types[xds.Endpoint]
	if complete {
		st.sendFallbacks()
	}
	st.resumeReplacements()
	removalDue := !cds.toRemove.IsEmpty() || complete && len(cds.unconfirmed) > 0
	reconnecting := st.isReconnecting(now)
	for t := range xds.Types() {
		recheck = earliest(recheck, st.retrySuspects(t, now))
	}
	add := func(t xds.Type, sel selection) {
		ts := &st.types[t]
		if ts.isBusy() || st.waitsForModule(t) {
			return
		}
		sel.complete = complete
		if reconnecting && t != xds.Secret && (!ts.toRemove.IsEmpty() || complete && len(ts.unconfirmed) > 0) {
			recheck = earliest(recheck, st.firstRequest.Add(st.server.opts.requestWait()))
			return
		}
		if r, ok := build(t, sel); ok {
			responses = append(responses, r)
		}
	}
	add(xds.Runtime, selection{additions: true, removals: true})
	add(xds.Secret, selection{additions: true})
	overdue := st.isRemovalOverdue(removalDue, now)
	late := st.lateClusters(reconnecting)
	if reconnecting && !late.IsEmpty() {
		recheck = earliest(recheck, st.firstRequest.Add(st.server.opts.requestWait()))
	}
	add(xds.Cluster, selection{additions: true, removals: overdue || st.areReferencesRemoved(), without: late})
	if until := st.endpointsHeldUntil(); now.Before(until) {
		recheck = earliest(recheck, until)
	} else {
		add(xds.Endpoint, selection{additions: true, removals: true, without: st.heldBackCLAs(late)})
	}
	hasClusters := cds.toSend.Count() == late.Count()
	ready := hasClusters && eds.toSend.IsEmpty() && !st.isAwaitingCLAs(now)
	for _, t := range []xds.Type{xds.Listener, xds.Extension, xds.Route} {
		if t == xds.Route && st.lacksRequiredListener() {
			continue
		}
		// The clusters that a reconnecting sidecar holds determine the rules in its tables.
		if t == xds.Route && reconnecting && st.view.Demand != nil && !cds.requested {
			recheck = earliest(recheck, st.firstRequest.Add(st.server.opts.requestWait()))
			continue
		}
		add(t, selection{additions: ready, removals: ready, without: st.heldBack(t)})
	}
	if ready {
		if r, ok := st.nextSearchResponse(); ok {
			responses = append(responses, r)
		}
	}
	if st.areReferencesRemoved() && hasClusters {
		add(xds.Cluster, selection{removals: true})
		add(xds.Endpoint, selection{removals: true})
	}
	if removalDue && !overdue && !st.areReferencesRemoved() {
		recheck = earliest(recheck, st.removalDueSince.Add(st.server.opts.Grace))
	}
	if !st.awaitedCLAs.IsEmpty() {
		recheck = earliest(recheck, st.awaitedCLAsUntil)
	}
	return responses, deadline, recheck
}

// heldBack returns the pending listeners, extensions or route tables that must not be sent yet. A table with
// [xds.AfterRoutes] waits for the others, because Envoy applies the tables of one response in any order.
func (st *stream) heldBack(t xds.Type) table.IDSet {
	ts := &st.types[t]
	held := ts.searchedIDs()
	if t != xds.Route || ts.toSend.Count() < 2 {
		return held
	}
	for id := range ts.toSend.All() {
		if e := st.server.table.Resolve(t, id, &st.scopes, true); e != nil && e.Resource.Delivery == xds.AfterRoutes {
			held.Set(id)
		}
	}
	return held
}

// lateClusters returns the pending clusters whose [xds.Delivery] does not allow them to be sent yet.
func (st *stream) lateClusters(reconnecting bool) (late table.IDSet) {
	if st.view.Demand == nil {
		return late
	}
	rds := &st.types[xds.Route]
	// After a search, the client has a table in which only the rejected rules fail.
	hasTables := !reconnecting && !rds.isBusy() && rds.toSend.IsEmpty() && rds.withheld.IsEmpty() && len(rds.searches) == 0
	for id := range st.types[xds.Cluster].toSend.All() {
		if d := st.deliveryOf(id); d == xds.Withheld || d == xds.AfterRoutes && !hasTables {
			late.Set(id)
		}
	}
	return late
}

func (st *stream) deliveryOf(cluster uint32) xds.Delivery {
	if e := st.server.table.Resolve(xds.Cluster, cluster, &st.scopes, true); e != nil {
		return e.Resource.Delivery
	}
	return xds.InOrder
}

// endpointsHeldUntil returns how long all CLAs wait for settings that clients read only when their endpoints change, or
// zero.
func (st *stream) endpointsHeldUntil() time.Time {
	// A reconnecting gRPC client requests the types in any order. grpc-java reads a cluster's load reporting server only
	// when it creates a priority.
	if !st.types[xds.Cluster].requested && st.only == aggregated && grpclibrary.IsProxyless(st.node) {
		return st.firstRequest.Add(st.server.opts.Grace)
	}
	// Envoy's load balancers read the runtime.
	if rtds := &st.types[xds.Runtime]; rtds.inFlight && !rtds.toSend.IsEmpty() {
		return rtds.sentAt.Add(st.server.opts.requestWait())
	}
	return time.Time{}
}

// heldBackCLAs returns the CLAs that wait for an update of their cluster. That excludes the clusters of an unacknowledged
// response: Envoy delays the ACK until they have their CLAs, and the update cannot be sent before the ACK. It also
// excludes the late clusters, whose predecessors stay in use while they wait for routes.
func (st *stream) heldBackCLAs(late table.IDSet) table.IDSet {
	cds := &st.types[xds.Cluster]
	if !cds.inFlight && late.IsEmpty() || cds.toSend.IsEmpty() {
		return cds.toSend
	}
	var held table.IDSet
	held.Unite(cds.toSend)
	held.Subtract(late)
	if cds.inFlight {
		held.Subtract(cds.carried)
	}
	return held
}

// lacksRequiredListener reports whether a client without routes has yet to accept one of [View.RequiredListeners].
func (st *stream) lacksRequiredListener() bool {
	lds, rds := &st.types[xds.Listener], &st.types[xds.Route]
	if rds.sentVersion != "" || rds.ackedVersion != "" {
		return false
	}
	return slices.ContainsFunc(st.view.RequiredListeners, func(name string) bool {
		id, ok := st.server.table.ID(name)
		return ok && (lds.toSend.Has(id) || lds.rejected.Has(id) || lds.inFlight && lds.carried.Has(id))
	})
}

// waitForCompleteness returns the earliest deadline among the types that are waiting for completeness. If wait is
// false, it ends all waits.
func (st *stream) waitForCompleteness(wait bool) (deadline time.Time) {
	for t := range st.types {
		ts := &st.types[t]
		if !wait {
			ts.waitingSince = time.Time{}
		} else if !ts.waitingSince.IsZero() {
			deadline = earliest(deadline, ts.waitingSince.Add(st.server.opts.HoldLimit))
		}
	}
	return deadline
}

// earliest returns the earlier of two times. A zero time means never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// areReferencesRemoved reports whether the client has accepted all updates to resources that may refer to a removed
// cluster.
func (st *stream) areReferencesRemoved() bool {
	if !st.types[xds.Endpoint].toSend.IsEmpty() {
		return false
	}
	for _, t := range []xds.Type{xds.Listener, xds.Extension, xds.Route} {
		ts := &st.types[t]
		if ts.inFlight || !ts.toSend.IsEmpty() || !ts.toRemove.IsEmpty() || !ts.rejected.IsEmpty() {
			return false
		}
	}
	return true
}

// isRemovalOverdue reports whether a pending cluster removal has exceeded the grace period.
func (st *stream) isRemovalOverdue(due bool, now time.Time) bool {
	if !due {
		st.removalDueSince = time.Time{}
		return false
	}
	if st.removalDueSince.IsZero() {
		st.removalDueSince = now
	}
	return now.Sub(st.removalDueSince) >= st.server.opts.Grace
}

// isReconnecting reports whether a reconnected client has yet to request some types, in which case its routes may be
// older than the table's clusters. Envoy sends the first request of every type together.
func (st *stream) isReconnecting(now time.Time) bool {
	if !st.reconnected || st.only != aggregated || now.Sub(st.firstRequest) >= st.server.opts.requestWait() {
		return false
	}
	return !st.types[xds.Cluster].requested || !st.types[xds.Listener].requested || !st.types[xds.Route].requested
}

// isAwaitingCLAs reports whether the client has yet to request the CLAs of clusters that were sent. Envoy requests a
// CLA only after it receives the cluster.
func (st *stream) isAwaitingCLAs(now time.Time) bool {
	if !st.awaitedCLAs.IsEmpty() && !now.Before(st.awaitedCLAsUntil) {
		st.awaitedCLAs.Reset()
	}
	return !st.awaitedCLAs.IsEmpty()
}

// trackSent records the resources that are new in a response, so that each cluster is followed by its CLA.
func (st *stream) trackSent(t xds.Type, ids table.IDSet) {
	if st.only != aggregated {
		return
	}
	switch t {
	case xds.Cluster:
		st.trackReplaced(ids)
		st.types[t].sent.Unite(ids)
		st.sendCLAsOf(ids)
	case xds.Endpoint:
		st.awaitedCLAs.Subtract(ids)
		st.resendPadded(ids)
	}
}

// sendCLAsOf queues the CLAs of the given clusters, because Envoy keeps a cluster warming until a CLA follows it
// (envoy#13009). CLAs that the client has not requested yet are added to awaitedCLAs.
func (st *stream) sendCLAsOf(clusters table.IDSet) {
	eds := &st.types[xds.Endpoint]
	for id := range clusters.All() {
		named := eds.subscribed.Has(id)
		requested := eds.requested && (named || eds.wildcard)
		switch {
		case st.server.table.Resolve(xds.Endpoint, id, &st.scopes, named || !requested) == nil:
		case st.deliveryOf(id) != xds.InOrder: // the CLA belongs to a cluster that this one hides
		case requested:
			eds.stopWithholding(id) // even a rejected CLA ends warming
			eds.toSend.Set(id)
		default:
			end := time.Now().Add(st.server.opts.Grace)
			if st.awaitedCLAs.IsEmpty() {
				st.awaitedCLAsLimit = end
			}
			st.awaitedCLAs.Set(id)
			st.awaitedCLAsUntil = earliest(st.awaitedCLAsLimit, end)
		}
	}
}

// isWarming reports whether a CLA must be resent even though the client has its current version. That is the case if
// its cluster was sent on this stream and is therefore warming (envoy#22418).
func (st *stream) isWarming(t xds.Type, id uint32) bool {
	return t == xds.Endpoint && st.types[xds.Cluster].sent.Has(id)
}

// startResponse marks a response as in flight and returns its nonce.
func (st *stream) startResponse(ts *typeState, version string) string {
	st.nonce++
	ts.nonce = strconv.FormatUint(st.nonce, 10)
	ts.inFlight, ts.responseDue = true, false
	ts.sentAt = time.Now()
	ts.sentVersion = version
	return ts.nonce
}

// needsSingleChanges reports whether a SotW response of the type may change only one of the client's resources. st.mu
// must be held.
func (st *stream) needsSingleChanges(t xds.Type) bool {
	return (t == xds.Cluster || t == xds.Endpoint) && grpclibrary.Of(st.node).NeedsSingleChanges
}

// postponedChanges returns the resources that keep their previous version in the next full set, because the client
// needs single changes. Both locks must be held.
func (st *stream) postponedChanges(t xds.Type) (postponed table.IDSet) {
	if !st.needsSingleChanges(t) {
		return postponed
	}
	ts := &st.types[t]
	postponed = st.keepInheritedRings()
	hasChange := !postponed.IsEmpty()
	for id := range ts.toSend.All() {
		if ts.previous[id] == nil {
			continue
		}
		if hasChange {
			postponed.Set(id)
		}
		hasChange = true
	}
	return postponed
}
