package ledger

import (
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/calls/inbound"
)

// AddInbound counts the received calls and failed handshakes of an update, and returns its counters with their increases.
func (l *Ledger) AddInbound(u *Update, server inbound.Server, hasMethod func(service, method string) bool) []inbound.Counter {
	sc := u.sender
	isComplete := sc.inbound.Update(u.Inbound, u.Uptime, l.inboundRoom(sc.namespace()))
	counters := append(slices.Clip(u.Inbound), u.LoggedInbound...)
	if l.Inbound.Add(server, counters, hasMethod, u.At) {
		l.changes++
	}
	if u.undercounts || !isComplete {
		l.Inbound.MarkIncomplete(server, u.At)
		l.changes++
	}
	sc.handshakes = map[inbound.Handshake]uint64{}
	for i := range counters {
		if h := counters[i].Handshake; h.Reason != "" {
			sc.handshakes[h] += counters[i].Total
		}
	}
	return counters
}

// inboundRoom returns how many more counters of received calls can be tracked for a namespace.
func (l *Ledger) inboundRoom(namespace string) int {
	own, all := 0, 0
	for _, list := range l.sidecars {
		for _, sc := range list {
			all += len(sc.inbound.Counters)
			if sc.namespace() == namespace {
				own += len(sc.inbound.Counters)
			}
		}
	}
	return min(maxNamespaceInbound-own, maxInbound-all)
}

// HandshakeFailures returns each authenticated sidecar's failed TLS handshakes since it started, by the pod's
// NAMESPACE/NAME. Pods without failures are omitted.
func (l *Ledger) HandshakeFailures() map[string]map[inbound.Handshake]uint64 {
	failures := map[string]map[inbound.Handshake]uint64{}
	for pod, list := range l.sidecars {
		for _, sc := range list {
			for h, n := range sc.handshakes {
				if failures[pod] == nil {
					failures[pod] = map[inbound.Handshake]uint64{}
				}
				failures[pod][h] += n
			}
		}
	}
	return failures
}
