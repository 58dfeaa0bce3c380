package kube

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/podrecord"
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
	deleted []deletedRevision             // oldest first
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
		x.deleted = append(x.deleted, deletedRevision{name, p.Owner, time.Now()})
		x.expire(time.Now())
	}
}

func (x *revisions) expire(now time.Time) {
	for len(x.deleted) > maxDeletedRevisions || len(x.deleted) > 0 && now.Sub(x.deleted[0].at) > keepRevisions {
		d := x.deleted[0]
		x.deleted[0], x.deleted = deletedRevision{}, x.deleted[1:]
		list, i := x.byName[d.name], x.index(d.name, d.key)
		if list[i].deletions--; list[i].deletions > 0 || list[i].Pods > 0 {
			continue
		}
		if x.byName[d.name] = slices.Delete(list, i, i+1); len(list) == 1 {
			delete(x.byName, d.name)
		}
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

// Expire forgets the owners that have had no pods for some minutes, and what it knows about nodes without pods.
func (s *Store) Expire(now time.Time) {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	maps.DeleteFunc(s.oldNodes, func(name string, _ *oldNode) bool { return len(s.OnNode(name)) == 0 })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.revisions.expire(now)
}
