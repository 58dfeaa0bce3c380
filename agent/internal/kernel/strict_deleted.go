package kernel

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// The containers of a force-deleted pod run until the kubelet stops them. A deleted strict pod therefore stays strict
// while its sidecar is connected, or while a network namespace on the node has its address and no later pod claims the
// address. The pinned maps hold all that a later agent needs. The kernel matches the pod by its namespace cookie, which
// is never reused, so a new pod with the same address is not affected. The same holds for a protected pod.

const (
	// maxDeletedPods leaves room in the eBPF maps for the pods that exist.
	maxDeletedPods = 256
	// releaseInterval is how often the agent checks whether the sandboxes of deleted pods still exist.
	releaseInterval = 5 * time.Second
	// contestedHold is how long a deleted pod stays strict if an earlier pod claims its address. That claim may be left
	// over from a lost sandbox, so the address does not show whether the deleted pod still runs.
	contestedHold = 30 * time.Minute
)

// TrackSidecar keeps a client's pod strict, even if the pod is deleted, until the client's view is closed.
func (s *Strict) TrackSidecar(in ads.ClientInfo, v *ads.View) {
	client, err := resources.ParseClient(in.Node)
	if err != nil || client.PodUID == "" || in.Network == 0 {
		return
	}
	id, closed := sandboxID{podID(client.PodUID), in.Network}, v.Closed
	count := func(n int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.deleted.countSidecar(id, n)
	}
	count(1)
	v.Closed = func() {
		count(-1)
		if closed != nil {
			closed()
		}
	}
}

// listDeletedLocked returns the pods that are not in s.pods but stay strict.
func (s *Strict) listDeletedLocked() (deleted []strict.Pod) {
	exists, taken := map[uint64]bool{}, map[netip.Addr]bool{}
	for _, pod := range s.pods {
		exists[pod.ID] = true
		for _, addr := range pod.Addrs {
			taken[addr] = true
		}
	}
	maps.DeleteFunc(s.deleted.seenAt, func(network uint64, _ time.Time) bool { return !requiresTLS(s.marks[network]) })
	var contested []strict.Pod
	// Cookies tend to increase, so the limit drops the oldest sandboxes.
	for _, network := range slices.Backward(slices.Sorted(maps.Keys(s.marks))) {
		mark := s.marks[network]
		if !requiresTLS(mark) || exists[mark.ID] || s.networks[mark.ID].latest != network || len(deleted) == maxDeletedPods {
			continue
		}
		pod := strict.Pod{ID: mark.ID, Network: network, Strict: mark.Strict, Protected: mark.Protected}
		pod.OpenPorts = []uint16{mtls.Port}
		if s.openFilterLocked(); s.filter == nil {
			deleted = append(deleted, pod) // its addresses are unknown, and an earlier agent's programs may still run
			continue
		}
		deletedAt, isReused := s.deleted.firstSeen(network), false
		addrs, ports := s.filter.AddrsAndPorts(pod.ID)
		pod.OpenPorts = append(pod.OpenPorts, ports...)
		pod.Addrs = slices.DeleteFunc(addrs, func(addr netip.Addr) bool {
			at := s.o.Store.At(addr)
			isReused = isReused || at != nil && !at.Created.Before(deletedAt)
			return taken[addr] || at != nil && podID(at.UID) != pod.ID
		})
		switch {
		case len(pod.Addrs) > 0 || s.deleted.hasSidecar(pod.ID, s.networks[pod.ID]):
			deleted = append(deleted, pod)
		case !isReused && time.Since(deletedAt) < contestedHold:
			contested = append(contested, pod)
		}
	}
	// Most contested pods have stopped, so they must not displace the others.
	return append(deleted, contested[:min(len(contested), maxDeletedPods-len(deleted))]...)
}

func requiresTLS(mark redirect.TLSPod) bool { return mark.Strict || mark.Protected }

// releaseDeleted forgets the deleted pods whose sandboxes no longer exist. The next Sync removes them from the kernel.
func (s *Strict) releaseDeleted() {
	s.mu.Lock()
	deleted, isDue := s.deleted.held, s.filter != nil && s.deleted.beginCheck()
	s.mu.Unlock()
	if !isDue {
		return
	}
	assigned, err := s.o.programs().AssignedAddrs()
	if err != nil {
		s.log.Warn("failed to check the sandboxes of deleted pods; they stay strict", "error", err)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, pod := range deleted {
		hasNetwork := slices.ContainsFunc(pod.Addrs, func(addr netip.Addr) bool { return assigned[addr] })
		isGone := len(pod.Addrs) > 0 && !hasNetwork && !s.deleted.hasSidecar(pod.ID, s.networks[pod.ID])
		if isGone && s.networks[pod.ID].latest == pod.Network {
			delete(s.networks, pod.ID)
		}
	}
}
