package lbmodel

import (
	"slices"
	"time"
)

// podSet holds a picker's pods, with a state of type T for each.
type podSet[T any] struct {
	members []int // sorted
	states  []T   // by pod, including removed pods
	scratch []int
}

func (s *podSet[T]) Add(_ time.Duration, pod int) {
	if i, found := slices.BinarySearch(s.members, pod); !found {
		s.members = slices.Insert(s.members, i, pod)
	}
	s.states = append(s.states, make([]T, max(0, pod+1-len(s.states)))...)
	clear(s.states[pod : pod+1])
}

func (s *podSet[T]) Remove(pod int) {
	if i, found := slices.BinarySearch(s.members, pod); found {
		s.members = slices.Delete(s.members, i, i+1)
	}
}

// candidates returns the available pods, or all pods if none is available. The result is valid until the next call.
func (s *podSet[T]) candidates(isAvailable func(*T) bool) []int {
	s.scratch = s.scratch[:0]
	for _, pod := range s.members {
		if isAvailable(&s.states[pod]) {
			s.scratch = append(s.scratch, pod)
		}
	}
	if len(s.scratch) == 0 {
		return s.members
	}
	return s.scratch
}
