package routes

import (
	"iter"
	"maps"
	"slices"
)

func sortedKeys[K comparable, V any](m map[K]V, compare func(a, b K) int) []K {
	return slices.SortedFunc(maps.Keys(m), compare)
}

// put sets an entry of a map that may be nil.
func put[M ~map[K]V, K comparable, V any](m *M, key K, value V) {
	if *m == nil {
		*m = M{}
	}
	(*m)[key] = value
}

// addToSet adds a member to one of several sets, which is created if necessary.
func addToSet[K, M comparable](sets map[K]map[M]struct{}, key K, member M) {
	if sets[key] == nil {
		sets[key] = map[M]struct{}{}
	}
	sets[key][member] = struct{}{}
}

// removeFromSet undoes addToSet, and deletes a set that becomes empty.
func removeFromSet[K, M comparable](sets map[K]map[M]struct{}, key K, member M) {
	delete(sets[key], member)
	if len(sets[key]) == 0 {
		delete(sets, key)
	}
}

// membersOf yields the members of all sets, once for each set that has them.
func membersOf[K, M comparable](sets map[K]map[M]struct{}) iter.Seq[M] {
	return func(yield func(M) bool) {
		for _, set := range sets {
			for member := range set {
				if !yield(member) {
					return
				}
			}
		}
	}
}
