package podrecord

import (
	"hash/maphash"
	"iter"
	"math/bits"
	"net/netip"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Table holds pods, with an index for each field by which they are looked up. It is not safe for
// concurrent use.
type Table struct {
	// Slots holds the pods. A pod keeps its slot for as long as it is in the table. Free slots are nil, and slot 0 is
	// always free.
	Slots []*Pod
	free  []uint32

	name      index[nodecache.Name]
	uid       index[string]
	node      index[string]
	owner     index[nodecache.OwnerKey]
	workload  index[nodecache.Workload]
	namespace index[string]
	address   index[netip.Addr]
	second    index[netip.Addr] // the second address of a dual-stack pod
}

// NewTable returns a table with initial capacity for the given number of pods.
func NewTable(pods int) *Table {
	t := &Table{Slots: make([]*Pod, 1, pods+1)}
	t.name.key = (*Pod).Key
	t.uid.key = func(p *Pod) string { return p.UID }
	t.node.key = func(p *Pod) string { return p.Node }
	t.owner.key = func(p *Pod) nodecache.OwnerKey { return p.Owner }
	t.workload.key = func(p *Pod) nodecache.Workload { return p.Workload }
	t.namespace.key = func(p *Pod) string { return p.Namespace }
	t.address.key = func(p *Pod) netip.Addr { return p.Addr }
	t.second.key = func(p *Pod) netip.Addr {
		if len(p.More) == 0 {
			return netip.Addr{}
		}
		return p.More[0] // Kubernetes gives a pod one address of each family
	}
	t.rebuildIndexes()
	return t
}

// Len returns the number of pods.
func (t *Table) Len() int { return len(t.Slots) - 1 - len(t.free) }

// Get returns the named pod, or nil.
func (t *Table) Get(name nodecache.Name) *Pod { return t.Slots[t.slot(name)] }

// ByUID, ByNode, ByOwner, ByWorkload, ByNamespace and ByAddr yield the pods with the value, in any
// order.
func (t *Table) ByUID(uid string) iter.Seq[*Pod]                { return t.uid.find(t, uid) }
func (t *Table) ByNode(node string) iter.Seq[*Pod]              { return t.node.find(t, node) }
func (t *Table) ByOwner(key nodecache.OwnerKey) iter.Seq[*Pod]  { return t.owner.find(t, key) }
func (t *Table) ByWorkload(w nodecache.Workload) iter.Seq[*Pod] { return t.workload.find(t, w) }
func (t *Table) ByNamespace(namespace string) iter.Seq[*Pod]    { return t.namespace.find(t, namespace) }
func (t *Table) ByAddr(addr netip.Addr) iter.Seq[*Pod] {
	return func(yield func(*Pod) bool) {
		for _, x := range []*index[netip.Addr]{&t.address, &t.second} {
			for p := range x.find(t, addr) {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// Put adds the pod, or replaces the one of the same name.
func (t *Table) Put(p *Pod) {
	slot := t.slot(p.Key())
	if slot != 0 {
		old := t.Slots[slot]
		t.Slots[slot] = p
		for _, x := range t.indexes() {
			x.move(slot, old, p)
		}
		return
	}
	if n := len(t.free); n > 0 {
		slot, t.free = t.free[n-1], t.free[:n-1]
		t.Slots[slot] = p
	} else {
		size := cap(t.Slots)
		slot = uint32(len(t.Slots))
		t.Slots = append(t.Slots, p)
		if cap(t.Slots) != size {
			t.rebuildIndexes()
			return
		}
	}
	for _, x := range t.indexes() {
		x.add(slot, p)
	}
}

// Remove removes the named pod, if present.
func (t *Table) Remove(name nodecache.Name) {
	slot := t.slot(name)
	if slot == 0 {
		return
	}
	for _, x := range t.indexes() {
		x.remove(slot, t.Slots[slot])
	}
	t.Slots[slot] = nil
	t.free = append(t.free, slot)
}

// slot returns the slot of the pod, or 0.
func (t *Table) slot(name nodecache.Name) uint32 {
	slot := *t.name.chain(name)
	for slot != 0 && t.Slots[slot].Key() != name {
		slot = t.name.next[slot]
	}
	return slot
}

func (t *Table) indexes() []fieldIndex {
	return []fieldIndex{&t.name, &t.uid, &t.node, &t.owner, &t.workload, &t.namespace, &t.address, &t.second}
}

// rebuildIndexes resizes the indexes to the capacity of Slots and refills them.
func (t *Table) rebuildIndexes() {
	for _, x := range t.indexes() {
		x.reset(cap(t.Slots))
		for slot, p := range t.Slots {
			if p != nil {
				x.add(uint32(slot), p)
			}
		}
	}
}

// fieldIndex is an [index] of any type.
type fieldIndex interface {
	reset(slots int)
	add(slot uint32, p *Pod)
	remove(slot uint32, p *Pod)
	move(slot uint32, from, to *Pod)
}

// index looks up pods by one field. It is a chained hash table that takes 8 bytes per pod. client-go's indexer takes
// twelve times as much for the same fields, more than the pods themselves; see BenchmarkTableMemory.
type index[K comparable] struct {
	key  func(*Pod) K // pods with a zero key are not indexed
	head []uint32     // by hash: the first slot of the chain
	next []uint32     // by slot: the next one of the chain
}

var hashSeed = maphash.MakeSeed()

// chain returns where the first slot of the key's chain is stored.
func (x *index[K]) chain(k K) *uint32 {
	i, _ := bits.Mul64(maphash.Comparable(hashSeed, k), uint64(len(x.head)))
	return &x.head[i]
}

func (x *index[K]) find(t *Table, k K) iter.Seq[*Pod] {
	return func(yield func(*Pod) bool) {
		var zero K
		if k == zero {
			return
		}
		for slot := *x.chain(k); slot != 0; slot = x.next[slot] {
			if p := t.Slots[slot]; x.key(p) == k && !yield(p) {
				return
			}
		}
	}
}

func (x *index[K]) reset(slots int) {
	x.head, x.next = make([]uint32, slots), make([]uint32, slots)
}

func (x *index[K]) add(slot uint32, p *Pod) {
	var zero K
	if k := x.key(p); k != zero {
		head := x.chain(k)
		x.next[slot], *head = *head, slot
	}
}

func (x *index[K]) remove(slot uint32, p *Pod) {
	var zero K
	k := x.key(p)
	if k == zero {
		return
	}
	at := x.chain(k)
	for *at != slot {
		at = &x.next[*at]
	}
	*at = x.next[slot]
}

func (x *index[K]) move(slot uint32, from, to *Pod) {
	if x.key(from) != x.key(to) {
		x.remove(slot, from)
		x.add(slot, to)
	}
}
