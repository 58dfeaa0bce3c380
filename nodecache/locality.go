package nodecache

import (
	"slices"
)

// Locality is a preference for endpoints by where they run. The lowest value prefers least.
type Locality uint8

const (
	// LocalityDefault is that of the agent's flag. It is the zero value.
	LocalityDefault Locality = iota
	// LocalityEven prefers no endpoint.
	LocalityEven
	// LocalityZone prefers endpoints in the caller's zone, then in its region.
	LocalityZone
	// LocalityNode prefers endpoints on the caller's node, then in its zone, then in its region.
	LocalityNode
)

var localities = [...]string{LocalityDefault: "", LocalityEven: "even", LocalityZone: "zone", LocalityNode: "node"}

// String is even, zone or node, and empty for LocalityDefault.
func (l Locality) String() string {
	if int(l) >= len(localities) {
		return ""
	}
	return localities[l]
}

// ParseLocality parses even, zone or node.
func ParseLocality(text string) (Locality, bool) {
	i := max(0, slices.Index(localities[:], text))
	return Locality(i), i > 0
}
