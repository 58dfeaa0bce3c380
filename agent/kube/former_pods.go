package kube

import (
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	maxFormerPods = 1024
	// formerGrace is how long a pod is assumed to send packets after its deletion or the store's creation.
	formerGrace = time.Minute
)

// formerPods remembers the last pods that were deleted or lost their address.
type formerPods struct {
	pods      fairshare.Log[formerPod]
	forgotten time.Time // the latest removal of a pod that was evicted
}

type formerPod struct {
	record  *podrecord.Pod
	removed time.Time
}

func (f *formerPods) add(r *podrecord.Pod) {
	if !r.Addr.IsValid() || r.HostNetwork {
		return
	}
	evicted, ok := f.pods.Add(r.Namespace, formerPod{r, time.Now()}, maxFormerPods)
	if ok && evicted.removed.After(f.forgotten) {
		f.forgotten = evicted.removed
	}
}

// FormerlyAt returns the newest pod that was created before t and had the address, even if the pod has since exited or
// been deleted. It ignores host-network pods. If it returns nil, isCertain reports whether the store remembers all pods
// of that time.
func (s *Store) FormerlyAt(addr netip.Addr, t time.Time) (pod *nodecache.Pod, isCertain bool) {
	addr = addr.Unmap()
	consider := func(p *nodecache.Pod) {
		if !p.HostNetwork && p.Created.Before(t) && (pod == nil || p.Created.After(pod.Created)) {
			pod = p
		}
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for p := range s.pods.ByAddr(addr) {
		consider(&p.Pod)
	}
	for i := range s.former.pods.Len() {
		if p := &s.former.pods.At(i).record.Pod; p.Addr == addr || slices.Contains(p.More, addr) {
			consider(p)
		}
	}
	return pod, t.Sub(s.started) > formerGrace && t.Sub(s.former.forgotten) > formerGrace
}

// RecentPod is like [Store.Pod], but also finds a pod that was just deleted. A sidecar's last report can arrive after that.
func (s *Store) RecentPod(namespace, name string) *Record {
	if r := s.Pod(namespace, name); r != nil {
		return r
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	last := formerPod{removed: time.Now().Add(-formerGrace)}
	for i := range s.former.pods.Len() {
		p := *s.former.pods.At(i)
		if p.record.Name == name && p.record.Namespace == namespace && p.removed.After(last.removed) {
			last = p
		}
	}
	return (*Record)(last.record)
}

// FormerPods returns the last pods that were deleted or lost their address, and that satisfy f.
func (s *Store) FormerPods(f func(*Record) bool) []*Record {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var found []*Record
	for i := range s.former.pods.Len() {
		if r := (*Record)(s.former.pods.At(i).record); f(r) {
			found = append(found, r)
		}
	}
	return found
}
