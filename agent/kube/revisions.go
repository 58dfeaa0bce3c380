package kube

import (
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A revision is remembered after its last pod, because sidecars report their calls late.
const (
	keepRevisions       = 10 * time.Minute
	maxDeletedRevisions = 8 << 10
)

// Revision is an owner that has pods, or recently had.
type Revision struct {
	Key      nodecache.OwnerKey
	Name     string // for example, ReplicaSet/cart-7d9c5f6b8
	Workload nodecache.Workload
	Pods     int
}

// revisions indexes owners by namespace and name, without the kind. Store.mu guards it.
type revisions struct {
	byName  map[nodecache.Name][]revision // oldest first
	deleted fairshare.Log[deletedRevision]
}

type revision struct {
	Revision
	deletions int // its entries in revisions.deleted
}

type deletedRevision struct {
	name nodecache.Name
	key  nodecache.OwnerKey
	at   time.Time
}

func (x *revisions) index(name nodecache.Name, key nodecache.OwnerKey) int {
	return slices.IndexFunc(x.byName[name], func(r revision) bool { return r.Key == key })
}

// add changes the number of pods of a pod's owner by n.
func (x *revisions) add(p *podrecord.Pod, n int) {
	if x.byName == nil {
		x.byName = map[nodecache.Name][]revision{}
	}
	name := nodecache.Name{Namespace: p.Namespace, Name: p.OwnerName[strings.IndexByte(p.OwnerName, '/')+1:]}
	i := x.index(name, p.Owner)
	if i < 0 {
		i = len(x.byName[name])
		x.byName[name] = append(x.byName[name], revision{Revision: Revision{Key: p.Owner, Name: p.OwnerName, Workload: p.Workload}})
	}
	r := &x.byName[name][i]
	if r.Pods += n; r.Pods == 0 {
		r.deletions++
		evicted, ok := x.deleted.Add(p.Namespace, deletedRevision{name, p.Owner, time.Now()}, maxDeletedRevisions)
		if ok {
			x.forget(evicted)
		}
		x.expire(time.Now())
	}
}

func (x *revisions) expire(now time.Time) {
	for x.deleted.Len() > 0 && now.Sub(x.deleted.At(0).at) > keepRevisions {
		x.forget(x.deleted.Remove(0))
	}
}

// forget removes the revision of an entry that has left x.deleted, unless it has pods or was deleted again.
func (x *revisions) forget(d deletedRevision) {
	list, i := x.byName[d.name], x.index(d.name, d.key)
	list[i].deletions--
	if list[i].deletions > 0 || list[i].Pods > 0 {
		return
	}
	x.byName[d.name] = slices.Delete(list, i, i+1)
	if len(list) == 1 {
		delete(x.byName, d.name)
	}
}

// Revision returns the newest owner with a name, which has no kind, or nil. It prefers an owner with pods.
func (s *Store) Revision(namespace, name string) (found *Revision) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, r := range s.revisions.byName[nodecache.Name{Namespace: namespace, Name: name}] {
		if found == nil || r.Pods > 0 || found.Pods == 0 {
			found = &r.Revision
		}
	}
	return found
}

// Expire forgets the owners that have had no pods for some minutes.
func (s *Store) Expire(now time.Time) {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.revisions.expire(now)
}
