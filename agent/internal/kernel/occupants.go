package kernel

import (
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

// occupants remembers what the address of each destination last was, because another pod may reuse it.
type occupants struct {
	byAddr map[netip.Addr]string // the UID of a pod, or "" for a Service
	// leaving has the addresses that have lost a destination, and whose occupant may therefore be deleted.
	leaving map[netip.Addr]struct{}
}

func newOccupants() occupants {
	return occupants{byAddr: map[netip.Addr]string{}, leaving: map[netip.Addr]struct{}{}}
}

// record looks up the occupants of changed destinations.
func (o occupants) record(dir *nodecache.Directory, changes redirection.Changes) {
	if changes.IsComplete {
		for addr := range o.byAddr {
			o.leaving[addr] = struct{}{}
		}
	}
	for _, to := range slices.Concat(changes.Services, changes.Pods) {
		addr := to.Addr.Addr()
		if to.Rule == (redirection.Rule{}) {
			o.leaving[addr] = struct{}{}
			continue
		}
		delete(o.leaving, addr)
		if pod, ok := dir.PodViewAt(addr); ok {
			o.byAddr[addr] = pod.UID
		} else if _, isService := dir.ServiceAt(addr); isService {
			o.byAddr[addr] = ""
		}
	}
}

// forgetDeleted removes the leaving occupants that no longer exist.
func (o occupants) forgetDeleted(exists func(netip.Addr) bool) {
	for addr := range o.leaving {
		if _, isKnown := o.byAddr[addr]; !isKnown || !exists(addr) {
			delete(o.byAddr, addr)
			delete(o.leaving, addr)
		}
	}
}
