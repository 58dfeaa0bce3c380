package calls

import (
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// CallerOf returns the caller that a pod's calls and connections are counted under.
func CallerOf(pod *nodecache.Pod) callstats.Party {
	return attribution.PartyOf(pod.Workload, pod.OwnerName).Stable()
}

// ConnectionKey returns the key of a pod's unencrypted connections to an address.
func (r *Receiver) ConnectionKey(from *nodecache.Pod, to netip.AddrPort) callstats.ConnectionKey {
	return r.resolver.ResolveConnection(CallerOf(from), to)
}

// CountFailedConnections counts connections that the kernel has just seen fail. reason is a key of
// [callstats.ConnectionCounts.Failed].
func (r *Receiver) CountFailedConnections(key callstats.ConnectionKey, reason string, n uint64) {
	r.withLedger(func(l *ledger.Ledger) { l.CountFailedConnections(key, reason, n, time.Now()) })
}
