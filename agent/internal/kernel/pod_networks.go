package kernel

import (
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/bpf/redirect"
)

// maxKeptNetworks limits the network namespaces per pod, so that one pod cannot fill the eBPF maps.
const maxKeptNetworks = 8

// podNetworks has the network namespace cookies of the mTLS pods, by podID. A client in a new namespace may be the
// sidecar of a new sandbox, or a process that has left a sandbox that still runs. A pod's mode therefore also applies to
// its earlier namespaces.
type podNetworks map[uint64]networks

type networks struct {
	latest uint64   // 0 if unknown
	kept   []uint64 // the pod's first namespaces, which later ones cannot displace; may include latest
}

// earlier returns the namespaces other than the latest.
func (n networks) earlier() []uint64 {
	return slices.DeleteFunc(slices.Clone(n.kept), func(network uint64) bool { return network == n.latest })
}

func (n networks) has(network uint64) bool {
	return network == n.latest || slices.Contains(n.kept, network)
}

// add makes a namespace the latest of a pod.
func (all podNetworks) add(id, network uint64) {
	// An earlier stream from this namespace may have been attributed to the address's previous pod.
	all.remove(network)
	n := all[id]
	if n.latest = network; len(n.kept) < maxKeptNetworks {
		n.kept = append(n.kept, network)
	}
	all[id] = n
}

func (all podNetworks) remove(network uint64) {
	for id, n := range all {
		if n.latest == network {
			n.latest = 0
		}
		n.kept = slices.DeleteFunc(n.kept, func(other uint64) bool { return other == network })
		all[id] = n
	}
}

// stopKeeping makes all pods but its owner give up a namespace as soon as they have a later one.
func (all podNetworks) stopKeeping(owner, network uint64) {
	for id, n := range all {
		if i := slices.Index(n.kept, network); i >= 0 && id != owner {
			all[id] = networks{n.latest, slices.Delete(n.kept, i, i+1)}
		}
	}
}

// markID returns the ID under which a pod's namespace is pinned. Earlier namespaces get the pod's ID plus one, so that
// the next agent knows which is the latest.
func (all podNetworks) markID(id, network uint64) uint64 {
	if all[id].latest == network {
		return id
	}
	return id + 1
}

// hasMark reports whether a pinned namespace still belongs to its pod.
func (all podNetworks) hasMark(network uint64, mark redirect.TLSPod) bool {
	return all[mark.ID].has(network) || all[mark.ID-1].has(network)
}

// restore adds the namespaces that another agent has pinned. They precede the namespaces that are already known.
func (all podNetworks) restore(marks map[uint64]redirect.TLSPod) {
	known, isPinned := maps.Clone(all), map[uint64]bool{}
	clear(all)
	for _, mark := range marks {
		isPinned[mark.ID] = true
	}
	for network, mark := range marks {
		if isPinned[mark.ID-1] {
			all.add(mark.ID-1, network)
		}
	}
	for network, mark := range marks {
		if !isPinned[mark.ID-1] {
			all.add(mark.ID, network)
		}
	}
	for id, n := range known {
		for _, network := range append(n.earlier(), n.latest) {
			if network != 0 {
				all.add(id, network)
			}
		}
	}
}
