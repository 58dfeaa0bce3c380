package findings

import "slices"

// multipliers map a node's position in the sorted list of nodes to the positions of its targets. The first yields its
// successor, so that a finding reaches every node. The others scatter, so that it takes few hops. They are primes above
// any number of nodes, so each mapping is a permutation, and no node has many more sources than targets.
var multipliers = [...]int64{1, 1_000_003, 15_485_863, 179_424_673}

// maxCandidates limits the consecutive nodes that are considered for one target.
const maxCandidates = 8

// targets returns the nodes to which self sends findings. The next node replaces a skipped one. Agents need not agree
// on the list of nodes.
func targets(nodes []string, self string, isSkipped func(node string) bool) []string {
	position, ok := slices.BinarySearch(nodes, self)
	if !ok {
		return nil
	}
	chosen := make([]string, 0, len(multipliers))
	for i, multiplier := range multipliers {
		first := int64(position)*multiplier + int64(1+i*len(nodes)/len(multipliers))
		for step := range int64(maxCandidates) {
			node := nodes[(first+step)%int64(len(nodes))]
			if node != self && !isSkipped(node) && !slices.Contains(chosen, node) {
				chosen = append(chosen, node)
				break
			}
		}
	}
	return chosen
}
