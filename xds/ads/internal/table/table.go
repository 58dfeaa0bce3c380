// Package table stores the resources shared by all ADS clients and encodes responses from them.
//
//	xds.Resource ─▶ Table: name ─▶ ID ─▶ an Entry for each type and scope ─▶ Response
//
// IDs are shared across resource types, so a cluster and its ClusterLoadAssignment have the same ID. Streams keep their
// per-client state in [IDSet] values.
package table

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"

	"google.golang.org/grpc/mem"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/internal/clientkey"
	"github.com/fingerpost/fingerpost/xds/internal/served"
)

// Hash is an order-independent hash of a set of (name, version) pairs. Equal sets have equal hashes in every process.
type Hash [2]uint64

func hashOf(name, version string) Hash {
	h := sha256.Sum256([]byte(name + "\x00" + version))
	return Hash{binary.BigEndian.Uint64(h[:8]), binary.BigEndian.Uint64(h[8:16])}
}

// With returns the hash of the set with one more pair.
func (h Hash) With(name, version string) Hash { return h.Plus(hashOf(name, version)) }

// Plus returns the hash of the union of two disjoint sets.
func (h Hash) Plus(o Hash) Hash {
	lo, carry := bits.Add64(h[1], o[1], 0)
	hi, _ := bits.Add64(h[0], o[0], carry)
	return Hash{hi, lo}
}

func (h Hash) minus(o Hash) Hash {
	lo, borrow := bits.Sub64(h[1], o[1], 0)
	hi, _ := bits.Sub64(h[0], o[0], borrow)
	return Hash{hi, lo}
}

// HashLen is the length of [Hash.String].
const HashLen = 32

// String returns the full hash in hexadecimal.
func (h Hash) String() string { return fmt.Sprintf("%016x%016x", h[0], h[1]) }

// Short returns an 8-character abbreviation of the hash, for informational use only. It is short because it is sent to
// every client on every change.
func (h Hash) Short() string {
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint64(nil, h[0])[:6])
}

// Entry is the resource of one type, name and scope. An Entry is immutable.
type Entry struct {
	Scope    uint32
	Resource *xds.Resource // nil if this process removed the resource
	Hash     Hash          // hash of name and version
	// The resource as encoded in delta and SotW responses. All responses share these bytes.
	delta, sotw mem.Buffer
	perClient   bool // the resource contains [clientkey.Marker]
}

// NewEntry returns the entry for a resource.
func NewEntry(scope uint32, r *xds.Resource) *Entry {
	return &Entry{
		Scope:     scope,
		Resource:  r,
		Hash:      hashOf(r.Name, r.Version),
		delta:     mem.SliceBuffer(r.Delta),
		sotw:      mem.SliceBuffer(r.SotW),
		perClient: r.Type == xds.Cluster && bytes.Contains(r.SotW, []byte(clientkey.Marker)),
	}
}

func (e *Entry) body(delta bool) mem.Buffer {
	if delta {
		return e.delta
	}
	return e.sotw
}

// Size returns the encoded size of the resource in a response, in bytes.
func (e *Entry) Size(delta bool) int { return e.body(delta).Len() }

// slot holds all entries of one name.
type slot struct {
	name      string
	resources int // number of entries with a resource
	entries   [served.Types][]*Entry
}

type scopeState struct {
	namedOnly    bool
	onDemand     bool
	completeness xds.Completeness
	hashes       [served.Types]Hash // per type, over all of the scope's resources
}

// Table maps names to IDs and IDs to entries. A name is assigned an ID when it is first published, and the ID can be
// reused after [Table.Free]. A Table is not safe for concurrent use.
type Table struct {
	ids        map[string]uint32
	slots      []slot
	free       []uint32
	unused     int // number of named slots without a resource
	scopeIDs   map[xds.Scope]uint32
	scopes     []scopeState
	freeScopes []uint32
}

// New returns an empty table.
func New() Table {
	return Table{ids: map[string]uint32{}, scopeIDs: map[xds.Scope]uint32{}}
}

// ID returns the ID assigned to a name, if any.
func (tb *Table) ID(name string) (uint32, bool) {
	id, ok := tb.ids[name]
	return id, ok
}

// Name returns the name for an ID.
func (tb *Table) Name(id uint32) string { return tb.slots[id].name }

// NumIDs returns the number of allocated IDs, including free ones. Every ID is less than this number.
func (tb *Table) NumIDs() uint32 { return uint32(len(tb.slots)) }

// Change records that the entry for a type, ID and scope was replaced.
type Change struct {
	Type  xds.Type
	ID    uint32
	Scope uint32
	Old   *Entry // nil if the resource is new
}

// Put stores a resource. It returns false if the table already has that version.
func (tb *Table) Put(r *xds.Resource) (Change, bool) {
	scope := tb.scopeID(r.Scope)
	id, ok := tb.ids[r.Name]
	if !ok {
		id = tb.newID(r.Name)
	}
	sl := &tb.slots[id]
	entries := &sl.entries[r.Type]
	i := slices.IndexFunc(*entries, func(e *Entry) bool { return e.Scope == scope })
	if i < 0 {
		i = len(*entries)
		*entries = append(*entries, &Entry{Scope: scope})
	}
	c := Change{Type: r.Type, ID: id, Scope: scope}
	hash := &tb.scopes[scope].hashes[r.Type]
	if old := (*entries)[i]; old.Resource == nil {
		tb.countResources(sl, 1)
	} else if old.Resource.Version == r.Version {
		return Change{}, false
	} else {
		*hash = hash.minus(old.Hash)
		c.Old = old
	}
	e := NewEntry(scope, r)
	*hash = hash.Plus(e.Hash)
	(*entries)[i] = e
	return c, true
}

// Remove removes a resource and leaves a tombstone; see [Table.WasRemoved]. It returns false if the resource does not
// exist.
func (tb *Table) Remove(rid xds.ID) (Change, bool) {
	id, ok := tb.ids[rid.Name]
	if !ok {
		return Change{}, false
	}
	scope, sl := tb.scopeID(rid.Scope), &tb.slots[id]
	for i, old := range sl.entries[rid.Type] {
		if old.Scope == scope && old.Resource != nil {
			hash := &tb.scopes[scope].hashes[rid.Type]
			*hash = hash.minus(old.Hash)
			sl.entries[rid.Type][i] = &Entry{Scope: scope}
			tb.countResources(sl, -1)
			return Change{Type: rid.Type, ID: id, Scope: scope, Old: old}, true
		}
	}
	return Change{}, false
}

func (tb *Table) countResources(sl *slot, n int) {
	before := sl.resources
	sl.resources += n
	switch {
	case before == 0 && sl.resources > 0:
		tb.unused--
	case before > 0 && sl.resources == 0:
		tb.unused++
	}
}

func (tb *Table) newID(name string) uint32 {
	var id uint32
	if n := len(tb.free); n > 0 {
		id, tb.free = tb.free[n-1], tb.free[:n-1]
	} else {
		id = uint32(len(tb.slots))
		tb.slots = append(tb.slots, slot{})
	}
	tb.slots[id] = slot{name: name}
	tb.ids[name] = id
	tb.unused++
	return id
}

// NumUnused returns the number of names without a resource.
func (tb *Table) NumUnused() int { return tb.unused }

// Unused returns the IDs of names without a resource, except those in use.
func (tb *Table) Unused(inUse IDSet) (unused IDSet) {
	for id := range tb.NumIDs() {
		if sl := &tb.slots[id]; sl.name != "" && sl.resources == 0 && !inUse.Has(id) {
			unused.Set(id)
		}
	}
	return unused
}

// Free releases the IDs of names without a resource for reuse.
func (tb *Table) Free(unused IDSet) {
	for id := range unused.All() {
		delete(tb.ids, tb.slots[id].name)
		tb.slots[id] = slot{}
		tb.free = append(tb.free, id)
		tb.unused--
	}
}
