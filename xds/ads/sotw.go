package ads

import (
	"maps"
	"time"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

func (st *stream) receiveSotW(req *discovery.DiscoveryRequest) error {
	t, ok, err := st.identifyRequest(req.GetTypeUrl(), req.GetNode())
	if err != nil || !ok {
		return err
	}
	names := req.GetResourceNames()
	if err := checkNumNames(t, len(names), maxSotWNames); err != nil {
		return err
	}
	st.notifySubscribed(t, names)
	report, unsubscribed := st.applySotW(t, req)
	if report != nil {
		report()
	}
	st.notifyUnsubscribed(t, unsubscribed)
	if len(names) == 0 {
		return nil
	}
	return st.checkMissingNames(t, names)
}

// isFullSet reports whether SotW responses of the type must contain all of the client's resources, so that omitting a
// resource deletes it (xDS protocol, "Deleting Resources": LDS and CDS).
func isFullSet(t xds.Type) bool { return t == xds.Cluster || t == xds.Listener }

// applySotW applies a SotW request. It also returns the names that the client unsubscribed from.
func (st *stream) applySotW(t xds.Type, req *discovery.DiscoveryRequest) (report func(), unsubscribed []string) {
	st.server.mu.RLock()
	defer st.server.mu.RUnlock()
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.firstRequest.IsZero() {
		st.firstRequest = time.Now()
	}
	ts, tb := &st.types[t], &st.server.table
	first := !ts.requested
	if !first && req.GetResponseNonce() != ts.nonce {
		return nil, nil // stale nonce: the client will resend the request with the latest one
	}
	ts.requested = true
	report = st.handleReply(t, req.GetResponseNonce(), req.GetErrorDetail())

	names := req.GetResourceNames()
	// A request without names is a wildcard, unless an earlier request had names.
	all := len(names) == 0 && !ts.named && t.HasWildcard()
	ts.named = ts.named || len(names) > 0
	before, missingBefore := ts.subscribed, ts.missing
	ts.subscribed, ts.missing = table.IDSet{}, nil
	for _, name := range names {
		if name == wildcard {
			all = true
		} else if id, ok := tb.ID(name); ok {
			ts.subscribed.Set(id)
		} else {
			put(&ts.missing, name, struct{}{})
		}
	}
	if t.HasWildcard() {
		for id := range before.Except(ts.subscribed) {
			unsubscribed = append(unsubscribed, tb.Name(id))
		}
		for name := range missingBefore {
			if !st.subscribesTo(ts, name) {
				unsubscribed = append(unsubscribed, name)
			}
		}
	}
	switch {
	case ts.wildcard && !all:
		st.unsubscribeWildcard(t)
	case !ts.wildcard:
		for id := range before.Except(ts.subscribed) {
			ts.forget(id)
		}
		if all {
			st.subscribeWildcard(t, false)
		}
	}
	for id := range ts.subscribed.Except(before) {
		if tb.Resolve(t, id, &st.scopes, true) != nil {
			ts.stopWithholding(id)
			ts.toSend.Set(id)
		}
	}
	if first {
		// This is the version that the client last accepted. Ignore one that is too long to be ours.
		version := st.takeMemo(t, req.GetVersionInfo())
		if len(version) <= 2*table.HashLen {
			ts.ackedVersion = version
		}
		st.resume(t, version)
		st.restoreRejections(t)
	}
	ts.toSend.Subtract(ts.withheld)
	return report, unsubscribed
}

// resume handles the version that the client holds from an earlier stream.
func (st *stream) resume(t xds.Type, version string) {
	ts := &st.types[t]
	if version == "" {
		return
	}
	if st.server.table.Completeness(&st.scopes) == xds.Pending || !st.server.ready {
		ts.waitingSince = time.Now()
	}
	if !isFullSet(t) {
		return
	}
	ts.resumed = true
	// Equal versions mean equal sets only if the client subscribes to all resources (xDS
	// protocol, "Resource Type Instance Version").
	if ts.wildcard && ts.subscribed.IsEmpty() && len(ts.missing) == 0 && len(version) == table.HashLen {
		ts.resumeVersion = version
	}
	ts.responseDue = true
}

// mayLackResources reports whether a response sent now could omit a resource that the client holds. That is possible if
// the client has a wildcard subscription and its version differs from the table's, or if it subscribes to a nonexistent
// name.
func (st *stream) mayLackResources() bool {
	tb := &st.server.table
	for t := range xds.Types() {
		ts := &st.types[t]
		if ts.waitingSince.IsZero() || ts.resumeVersion != "" && ts.resumeVersion == st.hash(t).String() {
			continue
		}
		if ts.wildcard || len(ts.missing) > 0 {
			return true
		}
		for id := range ts.subscribed.All() {
			if tb.Resolve(t, id, &st.scopes, true) == nil {
				return true
			}
		}
	}
	return false
}

// hash returns the hash of all resources of a type that the client subscribes to.
func (st *stream) hash(t xds.Type) (h table.Hash) {
	st.eachSubscribed(t, func(_ uint32, e *table.Entry) { h = h.Plus(e.Hash) })
	return h
}

// eachSubscribed calls f for each resource that the client subscribes to.
func (st *stream) eachSubscribed(t xds.Type, f func(id uint32, e *table.Entry)) {
	ts, tb := &st.types[t], &st.server.table
	visit := func(id uint32) {
		if e := tb.Resolve(t, id, &st.scopes, ts.subscribed.Has(id)); e != nil {
			f(id, e)
		}
	}
	if !ts.wildcard {
		for id := range ts.subscribed.All() {
			visit(id)
		}
		return
	}
	for id := range tb.NumIDs() {
		visit(id)
	}
}

// buildSotW builds the next response of a type. It returns false if there is nothing to send.
// Both locks must be held.
func (st *stream) buildSotW(t xds.Type, sel selection) (table.Response, bool) {
	if isFullSet(t) {
		return st.buildFullSet(t, sel)
	}
	ts := &st.types[t]
	// SotW cannot remove resources of these types.
	for id := range ts.toRemove.All() {
		ts.forget(id)
	}
	var entries []*table.Entry
	size, isSingle := 0, st.needsSingleChanges(t)
	ts.carried.Reset()
	if sel.additions {
		for id := range ts.toSend.Except(sel.without) {
			if e := st.entryToSend(t, id); e != nil {
				if size > 0 && (isSingle || size+e.Size(false) > maxResponse) {
					break
				}
				sent := st.withOverlap(t, id, e)
				size += sent.Size(false)
				ts.held.Set(id)
				ts.carried.Set(id)
				entries = append(entries, sent)
				if sent != e {
					break // e stays queued
				}
			}
			ts.toSend.Clear(id)
		}
	}
	if len(entries) == 0 {
		return table.Response{}, false
	}
	st.trackSent(t, ts.carried)
	return st.newSotW(t, st.hash(t).String(), entries, size), true
}

// buildFullSet builds a response that contains all of the client's resources. Removed clusters stay in the response
// until their removal is due.
func (st *stream) buildFullSet(t xds.Type, sel selection) (table.Response, bool) {
	ts := &st.types[t]
	removals := sel.removals && !ts.toRemove.IsEmpty()
	additions := sel.additions && (ts.responseDue || !ts.toSend.IsEmpty())
	if !additions && !removals {
		return table.Response{}, false
	}
	if sel.removals {
		clear(ts.retained)
	}
	var hash table.Hash
	var entries []*table.Entry
	size := 0
	var present table.IDSet
	var added []sentEntry
	add := func(id uint32, e *table.Entry) {
		hash = hash.Plus(e.Hash)
		entries, size = append(entries, e), size+e.Size(false)
		present.Set(id)
	}
	postponed := st.postponedChanges(t)
	ts.toSend.Subtract(postponed)
	defer ts.toSend.Unite(postponed)
	st.eachSubscribed(t, func(id uint32, e *table.Entry) {
		if postponed.Has(id) {
			e = ts.previous[id]
		}
		if ts.withheld.Has(id) {
			if e = ts.substitute(id, e); e == nil {
				return
			}
		}
		if ts.toSend.Has(id) {
			added = append(added, sentEntry{id, e})
		}
		add(id, e)
	})
	for id, e := range ts.retained {
		add(id, e)
	}
	version := hash.String()
	if ts.resumeVersion != "" {
		same := ts.resumeVersion == version
		ts.resumeVersion = ""
		if same {
			ts.held, ts.responseDue = present, false
			ts.acked.ids.Unite(present)
			ts.toSend.Reset()
			ts.sentVersion, ts.ackedVersion = version, version
			return table.Response{}, false
		}
	}
	if len(entries) == 0 && !ts.wildcard && !removals && !sel.complete {
		return table.Response{}, false // an empty response would imply that the names do not exist
	}
	ts.toSend.Intersect(present)
	// Envoy skips unchanged clusters, so only new and changed ones need a CLA.
	st.trackSent(t, ts.toSend)
	ts.carried.Reset()
	ts.carried.Unite(ts.toSend)
	ts.inFlightEntries = added
	ts.held = present
	maps.DeleteFunc(ts.previous, func(id uint32, _ *table.Entry) bool { return !present.Has(id) })
	ts.toSend.Reset()
	if sel.removals {
		ts.toRemove.Reset()
	}
	return st.newSotW(t, version, entries, size), true
}

func (st *stream) newSotW(t xds.Type, version string, entries []*table.Entry, size int) table.Response {
	r := table.Response{
		Type:       t,
		Version:    st.withMemo(t, version, entries),
		Nonce:      st.startResponse(&st.types[t], version),
		Identifier: st.server.opts.Identifier,
	}
	st.setEntries(&r, entries, size)
	return r
}
