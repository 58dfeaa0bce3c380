package attribution

import (
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// CountPlaintextFallbacks returns [callstats.Row.PlaintextFallbacks].
func (r *Resolver) CountPlaintextFallbacks(row *callstats.Row) uint64 {
	if row.ClusterIPFallbacks == 0 || !r.Behind(row.Service).usesTLS() || !r.callsWithTLS(row.Caller) {
		return 0
	}
	return row.ClusterIPFallbacks
}

// callsWithTLS reports whether a workload has pods on this node, which all have mTLS.
func (r *Resolver) callsWithTLS(workload callstats.Party) (found bool) {
	for _, pod := range r.Store.OnNode(r.Node) {
		if pod.Namespace == workload.Namespace && PartyOf(pod.Workload, pod.OwnerName).Stable().Workload == workload.Workload {
			if pod.TLS == nodecache.TLSDisabled {
				return false
			}
			found = true
		}
	}
	return found
}
