package ads

import (
	"github.com/fingerpost/fingerpost/internal/dataplane/grpclibrary"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// needsSingleChanges reports whether a SotW response of the type may change only one of the client's resources. st.mu
// must be held.
func (st *stream) needsSingleChanges(t xds.Type) bool {
	return (t == xds.Cluster || t == xds.Endpoint) && grpclibrary.Of(st.node).NeedsSingleChanges
}

// postponedChanges returns the resources that keep their previous version in the next full set, because the client
// needs single changes. The previous versions of a client that has just reconnected are unknown. st.mu must be held.
func (st *stream) postponedChanges(t xds.Type) (postponed table.IDSet) {
	if !st.needsSingleChanges(t) {
		return postponed
	}
	ts, hasChange := &st.types[t], false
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
