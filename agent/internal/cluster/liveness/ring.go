package liveness

import (
	"cmp"
	"hash/fnv"
	"slices"
)

const (
	// observerCount is the number of observers per node, and the number of rings.
	observerCount = 4
	// maxSteps limits how far along a ring to search for an observer.
	maxSteps = 64
	// maxObserved limits the nodes that an agent observes in total, and maxOnRing per ring. Even with a third of all
	// nodes dead, runs of more than eight are rare.
	maxObserved, maxOnRing = 16, 8
)

// rings arranges all nodes with an agent on four rings, each ordered by a different hash of the node name. All agents
// must compute the same order, so the hashes must never change. A rings value is immutable.
//
// A node's observers are its successors on each ring. The heartbeat streams then connect any two agents in a few hops
// (five at 5,000 nodes), which lets reports reach every agent. Four neighbors on a single ring would need hundreds of
// hops.
type rings struct {
	nodes    []string // sorted; a node's number is its index
	number   map[string]int32
	order    [observerCount][]int32 // the nodes of each ring
	position [observerCount][]int32 // each node's index on each ring
}

func newRings(nodes []string) *rings {
	r := &rings{nodes: slices.Compact(slices.Sorted(slices.Values(nodes)))}
	r.number = make(map[string]int32, len(r.nodes))
	hashes := make([]uint64, len(r.nodes))
	for n, name := range r.nodes {
		r.number[name] = int32(n)
		h := fnv.New64a()
		h.Write([]byte(name))
		hashes[n] = h.Sum64()
	}
	for i := range observerCount {
		order, position := make([]int32, len(r.nodes)), make([]int32, len(r.nodes))
		for n := range order {
			order[n] = int32(n)
			hashes[n] = mix(hashes[n] + 0x9e3779b97f4a7c15)
		}
		slices.SortFunc(order, func(a, b int32) int { return cmp.Or(cmp.Compare(hashes[a], hashes[b]), cmp.Compare(a, b)) })
		for at, n := range order {
			position[n] = int32(at)
		}
		r.order[i], r.position[i] = order, position
	}
	return r
}

// mix is the SplitMix64 finalizer. It is needed because node names are very similar.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// observers appends the node's observers to found: on each ring, the next node that is neither skipped nor already
// chosen. A small cluster has fewer than observerCount.
func (r *rings) observers(found []int32, node int32, skip func(int32) bool) []int32 {
	for i, order := range r.order {
		at := int(r.position[i][node])
		for range min(len(order)-1, maxSteps) {
			if at++; at == len(order) {
				at = 0
			}
			if o := order[at]; !slices.Contains(found, o) && !skip(o) {
				found = append(found, o)
				break
			}
		}
	}
	return found
}

// observed returns the nodes that node observes, which are its nearest predecessors on each ring. skip is ignored for
// node itself.
func (r *rings) observed(node int32, skip func(int32) bool) []int32 {
	var found, observers []int32
	for i, order := range r.order {
		at, answering, here := int(r.position[i][node]), 0, 0
		for range min(len(order)-1, maxSteps) {
			if at--; at < 0 {
				at = len(order) - 1
			}
			n := order[at]
			observers = r.observers(observers[:0], n, func(o int32) bool { return o != node && skip(o) })
			if slices.Contains(observers, node) {
				here++
				if !slices.Contains(found, n) && len(found) < maxObserved {
					found = append(found, n)
				}
			}
			// Look further back, because a ring skips observers already chosen by another ring.
			if !skip(n) {
				answering++
			}
			if answering == observerCount || here == maxOnRing {
				break
			}
		}
	}
	return found
}
