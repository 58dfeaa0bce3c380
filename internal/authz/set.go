package authz

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Set holds the policies of a cluster. It supports one writer and any number of concurrent readers. The zero value is
// an empty set that has not synced yet.
type Set struct {
	namespaces atomic.Pointer[map[string]Rules] // copy on write
	known      atomic.Bool
	changed    notify.Signal
}

// IsKnown reports whether the policies have been listed, or the CRD is known to be absent.
func (s *Set) IsKnown() bool { return s.known.Load() }

// SetKnown marks the set as synced. It is safe for concurrent use.
func (s *Set) SetKnown() {
	if !s.known.Swap(true) {
		s.changed.Notify()
	}
}

// Changed returns a channel that is closed at the next change of the set. Call it before reading the set.
func (s *Set) Changed() <-chan struct{} { return s.changed.Changed() }

// For returns the policies that target a pod. While known is false, the pod's sidecar must keep its current rules.
// Successive results contain the same pointers unless a policy was replaced.
func (s *Set) For(pod *nodecache.Pod) (rules Rules, known bool) {
	if !s.IsKnown() {
		return nil, false
	}
	return s.InNamespace(pod.Namespace).OfPod(pod), true
}

// InNamespace returns the policies of a namespace. The caller must not modify them.
func (s *Set) InNamespace(namespace string) Rules { return s.load()[namespace] }

// Get returns the policy with the name, or nil.
func (s *Set) Get(name nodecache.Name) *Policy {
	for _, p := range s.InNamespace(name.Namespace) {
		if p.Name == name.Name {
			return p
		}
	}
	return nil
}

// All returns all policies, sorted by namespace and name.
func (s *Set) All() (all []*Policy) {
	namespaces := s.load()
	for _, namespace := range slices.Sorted(maps.Keys(namespaces)) {
		all = append(all, namespaces[namespace]...)
	}
	return all
}

// Names returns the names of all policies.
func (s *Set) Names() (names []nodecache.Name) {
	for _, p := range s.All() {
		names = append(names, p.Key())
	}
	return names
}

func (s *Set) load() map[string]Rules {
	if m := s.namespaces.Load(); m != nil {
		return *m
	}
	return map[string]Rules{}
}

// Update atomically removes some policies and adds or replaces others.
func (s *Set) Update(removed []nodecache.Name, added ...*Policy) {
	namespaces := maps.Clone(s.load())
	without := func(name nodecache.Name) Rules {
		return namespaces[name.Namespace].filter(func(p *Policy) bool { return p.Name != name.Name })
	}
	for _, name := range removed {
		if namespaces[name.Namespace] = without(name); len(namespaces[name.Namespace]) == 0 {
			delete(namespaces, name.Namespace)
		}
	}
	for _, p := range added {
		rules := append(without(p.Key()), p)
		slices.SortFunc(rules, func(a, b *Policy) int { return cmp.Compare(a.Name, b.Name) })
		namespaces[p.Namespace] = rules
	}
	s.namespaces.Store(&namespaces)
	s.changed.Notify()
}

// Snapshot is an immutable state of a [Set], by namespace.
type Snapshot map[string]Rules

// Snapshot returns the current policies, or nil if they are not known.
func (s *Set) Snapshot() Snapshot {
	if !s.IsKnown() {
		return nil
	}
	return s.load()
}

// Differences returns the namespaces whose policies differ between two snapshots.
func (s Snapshot) Differences(other Snapshot) map[string]bool {
	namespaces := map[string]bool{}
	for _, either := range []Snapshot{s, other} {
		for namespace := range either {
			if !slices.Equal(s[namespace], other[namespace]) {
				namespaces[namespace] = true
			}
		}
	}
	return namespaces
}
