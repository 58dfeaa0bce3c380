package resources

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// SavedDestination has the pods that the open connections to a destination keep while it has no endpoints. The next agent
// cannot tell which pods were ready last, or belonged to a deleted Service.
type SavedDestination struct {
	// Key is a redirect address, a namespace and an authority, or the name of a route backend.
	Key        string           `json:"key"`
	IsHeadless bool             `json:"headless,omitzero"`
	ClusterIPs []netip.AddrPort `json:"clusterIPs,omitzero"` // of a route backend
	endpoints.SavedPods
}

// KeptChanges counts the changes to the result of [Compiler.SaveKeptPods].
type KeptChanges struct {
	// OfReady is for destinations with endpoints, whose pods may change all the time. OfUnready is for the others.
	OfReady, OfUnready uint64
}

// KeptChanges returns the current counts.
func (c *Compiler) KeptChanges() KeptChanges {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.keptPods.changes
}

// SaveKeptPods returns the destinations that clients have called, sorted by key. The result is not nil.
func (c *Compiler) SaveKeptPods() []SavedDestination {
	c.mu.RLock()
	defer c.mu.RUnlock()
	saved := []SavedDestination{}
	for _, key := range slices.Sorted(maps.Keys(c.keptPods.byKey)) {
		if k := c.keptPods.byKey[key]; k.HasPods() {
			saved = append(saved, SavedDestination{Key: key, IsHeadless: k.isHeadless, ClusterIPs: k.clusterIPs, SavedPods: k.Save()})
		}
	}
	return saved
}

// RestoreKeptPods takes the result of another compiler's [Compiler.SaveKeptPods]. Call it before the first client connects.
// Destinations that no client requests are forgotten after five minutes.
func (c *Compiler) RestoreKeptPods(saved []SavedDestination) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range saved {
		if c.keptPods.byKey[d.Key] == nil {
			c.keptPods.addIdle(&keptPods{key: d.Key, isHeadless: d.IsHeadless, clusterIPs: d.ClusterIPs, LastReady: d.Restore()})
		}
	}
}
