package ads

import (
	"slices"

	"github.com/fingerpost/fingerpost/xds"
)

// A reconnecting delta client can keep a listener that differs from the published one; see [xds.KeepRule]. Such a
// listener stays in typeState.clientVersions, but is not in toSend.

// mayKeep reports whether the client keeps the version of a resource that it holds from an earlier stream. Both locks
// must be held.
func (st *stream) mayKeep(r *xds.Resource, held string) bool {
	routes := &st.types[xds.Route]
	usesRoute := func(name string) bool {
		return !routes.requested || routes.applying || st.subscribesTo(routes, name) // see replaceUnusableListeners
	}
	return st.view.KeepsListeners && r.MayKeep(held, usesRoute)
}

// replaceUnusableListeners queues the listeners that were kept only because the client had not yet subscribed to its
// route tables. Envoy subscribes to them after its listeners. Both locks must be held.
func (st *stream) replaceUnusableListeners() {
	ts := &st.types[xds.Listener]
	for id, held := range ts.clientVersions {
		e := st.server.table.Resolve(xds.Listener, id, &st.scopes, ts.subscribed.Has(id))
		if e != nil && !ts.withheld.Has(id) && !st.mayKeep(e.Resource, held) {
			ts.toSend.Set(id)
		}
	}
}

// isKept reports whether the client keeps a resource that differs from the published one.
func (ts *typeState) isKept(id uint32) bool {
	_, isFromEarlierStream := ts.clientVersions[id]
	return isFromEarlierStream && !ts.toSend.Has(id) && !ts.toRemove.Has(id) && !ts.withheld.Has(id)
}

// keptListeners returns the value of [Client.KeptListeners]. Both locks must be held.
func (st *stream) keptListeners() (names []string) {
	ts := &st.types[xds.Listener]
	for id := range ts.clientVersions {
		if ts.isKept(id) {
			names = append(names, st.server.table.Name(id))
		}
	}
	slices.Sort(names)
	return names
}
