package nodecache

import (
	"bytes"

	"github.com/fingerpost/fingerpost/nodecache/internal/checkpointfile"
)

// Sizes returns the size of each non-empty map in the directory. Tests use it to detect leaks.
func (d *Directory) Sizes() map[string]int {
	d.mu.RLock()
	defer d.mu.RUnlock()
	sizes := map[string]int{
		"owners": len(d.owners), "workloads": len(d.workloads), "workloadPolicies": len(d.workloadPolicies),
		"descriptors": d.descriptors.Bytes(),
		"pods":        len(d.pods), "podByAddr": len(d.podByAddr), "podsByNode": len(d.podsByNode), "otherPodsByAddr": len(d.otherPodsByAddr),
		"notServing": len(d.notServing), "starting": len(d.starting) + len(d.startingOf), "nodeNotReady": len(d.nodeNotReady),
		"services": len(d.services.byName), "slices": len(d.services.slices), "endpoints": len(d.services.ofPod),
		"ownersOf": len(d.services.ownersOf), "byClusterIP": len(d.services.byClusterIP),
		"routes": len(d.routes.byUID), "byParent": len(d.routes.byParent), "byBackend": len(d.routes.byBackend),
		"subs": len(d.subs), "serviceSubs": len(d.serviceSubs),
	}
	for name, n := range sizes {
		if n == 0 {
			delete(sizes, name)
		}
	}
	return sizes
}

// DecodeCheckpoint is Load for an in-memory file.
func DecodeCheckpoint(data []byte) (*Saved, error) {
	sections, err := checkpointfile.Parse(data)
	if err != nil {
		return nil, err
	}
	return decodeSaved(sections)
}

// MergeCheckpoint is Save for an in-memory file.
func MergeCheckpoint(old []byte, s Saved) ([]byte, error) {
	sections, err := checkpointfile.Parse(old)
	if err != nil {
		return nil, err
	}
	m, err := mergeSaved(sections, s)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	err = checkpointfile.Write(&b, m.merged)
	return b.Bytes(), err
}
