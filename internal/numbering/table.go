// Package numbering assigns a number to each redirected destination: a loopback address that stands for it. It decides
// what the eBPF maps of bpf/redirect contain, and writes only the entries that change.
//
//	waiting ──room in the maps──▶ in use ──removed──▶ retired ──address deleted──▶ gone ──grace period──▶ released
//
// Numbers are assigned in sequence, so a released number is not used again until 16 million others have been.
package numbering

import (
	"encoding/binary"
	"net/netip"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
)

// The range of numbers excludes 127.0.0.0/16, which applications use, and the broadcast address.
const (
	First = 127<<24 | 1<<16
	Last  = 127<<24 | 255<<16 - 1
)

// Entry is a destination's number, with its state.
type Entry struct {
	// Retired is when the destination was removed, on the caller's clock, or 0 if it is in use.
	Retired time.Duration
	Number  uint32 // in host order
	Rule    redirection.Rule
	// Gone is set once the destination's address no longer exists. Connections to it are then reset.
	Gone bool
	// IsStale is set if the maps may not match Rule.
	IsStale bool

	group // not stored in the maps
}

func (e *Entry) addr() netip.Addr {
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], e.Number)
	return netip.AddrFrom4(b)
}

// Maps stores a table for the kernel and for later processes.
type Maps interface {
	PutNumber(to netip.AddrPort, e Entry) error
	DeleteNumber(number uint32) error
	// PutRule redirects a destination to its number. The zero rule ends the redirection.
	PutRule(to netip.AddrPort, number uint32, rule redirection.Rule) error
	PutNext(number uint32) error
}

// Limits bounds a table.
type Limits struct {
	InUse, Numbers int
	// Grace is how long a removed destination keeps its number, unless the table is full.
	Grace time.Duration
}

// Table maps destinations to numbers and back. It supports one writer and any number of concurrent readers.
type Table struct {
	// Next is the first candidate for the next number.
	Next uint32

	maps   Maps
	limits Limits

	// entriesMu guards the two maps below. The writer reads them without it.
	entriesMu     sync.RWMutex
	byDestination map[netip.AddrPort]Entry
	byNumber      map[uint32]netip.AddrPort

	inUse     int
	shares    shares
	lingering map[netip.AddrPort]struct{} // retired, but not gone
	waiting   waitlist
	// exhausted has the namespaces for which no number can be evicted, until a retired number changes.
	exhausted  map[string]bool
	nextExpiry time.Duration
	changed    []redirection.Numbered // by the current update
}

// New returns a table whose maps already contain the given entries.
func New(maps Maps, limits Limits, stored map[netip.AddrPort]Entry, next uint32) *Table {
	t := &Table{
		Next:          next,
		maps:          maps,
		limits:        limits,
		byDestination: map[netip.AddrPort]Entry{},
		byNumber:      map[uint32]netip.AddrPort{},
		lingering:     map[netip.AddrPort]struct{}{},
		shares:        newShares(limits.InUse),
		waiting:       newWaitlist(),
		exhausted:     map[string]bool{},
	}
	for to, e := range stored {
		t.set(to, e)
	}
	return t
}

// set changes an entry in memory. The zero value deletes it.
func (t *Table) set(to netip.AddrPort, e Entry) {
	old := t.byDestination[to]
	if old.isInUse() != e.isInUse() || old.group != e.group {
		t.count(old, -1)
		t.count(e, 1)
	}
	if old.Retired != 0 || e.Retired != 0 {
		clear(t.exhausted)
	}
	if delete(t.lingering, to); e.Retired != 0 && !e.Gone {
		t.lingering[to] = struct{}{}
	}
	t.entriesMu.Lock()
	defer t.entriesMu.Unlock()
	if e.Number == 0 {
		delete(t.byDestination, to)
		delete(t.byNumber, old.Number)
		return
	}
	t.byDestination[to], t.byNumber[e.Number] = e, to
}

func (e *Entry) isInUse() bool { return e.Number != 0 && e.Retired == 0 }

func (t *Table) count(e Entry, n int) {
	if !e.isInUse() {
		return
	}
	t.inUse += n
	t.shares.add(e.group, n)
}

// Destination returns the destination of a number, even if it is retired.
func (t *Table) Destination(loopback netip.Addr) (netip.AddrPort, bool) {
	if loopback = loopback.Unmap(); !loopback.Is4() {
		return netip.AddrPort{}, false
	}
	b := loopback.As4()
	t.entriesMu.RLock()
	defer t.entriesMu.RUnlock()
	to, ok := t.byNumber[binary.BigEndian.Uint32(b[:])]
	return to, ok
}

// Number returns the number of a destination that is in use.
func (t *Table) Number(to netip.AddrPort) (netip.Addr, bool) {
	if e := t.entry(to); e.isInUse() {
		return e.addr(), true
	}
	return netip.Addr{}, false
}

// IsDeletedService reports whether a destination was a Service's, and its address no longer exists. It knows only the
// Services that were deleted within the grace period, and while this process was running.
func (t *Table) IsDeletedService(to netip.AddrPort) bool {
	e := t.entry(to)
	return e.Gone && e.isService
}

// Rule returns the rule of a destination.
func (t *Table) Rule(to netip.AddrPort) redirection.Rule { return t.entry(to).Rule }

func (t *Table) entry(to netip.AddrPort) Entry {
	t.entriesMu.RLock()
	defer t.entriesMu.RUnlock()
	return t.byDestination[Key(to)]
}

// Key returns the form in which an address is stored: without a zone, and not IPv4-mapped.
func Key(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().WithZone("").Unmap(), a.Port())
}
