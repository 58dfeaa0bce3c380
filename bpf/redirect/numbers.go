package redirect

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/numbering"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

// readNumbers loads the numbers and their series from the pinned maps, where they survive restarts.
func (r *Redirector) readNumbers(maps map[string]*ebpf.Map) error {
	stored := map[netip.AddrPort]numbering.Entry{}
	var address, next uint32
	var value redirectNumber
	it := maps[redirectMapNumbers].Iterate()
	for it.Next(&address, &value) {
		e := numbering.Entry{Number: network32(address), Retired: time.Duration(value.Retired), Gone: value.Gone != 0}
		stored[value.Destination.addrPort()], next = e, max(next, e.Number+1)
	}
	if err := it.Err(); err != nil {
		return err
	}
	if err := readRules(maps, stored); err != nil {
		return err
	}
	var cursor uint32
	if err := maps[redirectMapCursor].Lookup(uint32(0), &cursor); err != nil {
		return err
	}
	switch {
	case cursor != 0:
		next = cursor
	case next == 0:
		// Sidecars and connections from before the maps were removed may still use their numbers.
		next = r.cursor.start()
		// Without this, each restart before the first destination would skip ahead again.
		if err := maps[redirectMapCursor].Put(uint32(0), next); err != nil {
			return err
		}
	}
	r.cursor.advance(next)
	r.numbers = numbering.New(numberMaps{r}, numbering.Limits{
		InUse:   int(maps[redirectMapDestinations].MaxEntries()),
		Numbers: int(maps[redirectMapNumbers].MaxEntries()),
		Grace:   r.options.Grace,
	}, stored, next)
	if err := maps[redirectMapCursor].Lookup(uint32(1), &r.series); err != nil || r.series != 0 {
		return err
	}
	r.series = 1 + rand.Uint32N(math.MaxUint32)
	return maps[redirectMapCursor].Put(uint32(1), r.series)
}

// numberMaps implements [numbering.Maps].
type numberMaps struct{ r *Redirector }

func (m numberMaps) PutNumber(to netip.AddrPort, e numbering.Entry) error {
	value := redirectNumber{Destination: destinationOf(to), Retired: uint64(e.Retired), Gone: flag(e.Gone)}
	return m.r.maps[redirectMapNumbers].Put(network32(e.Number), value)
}

func (m numberMaps) DeleteNumber(number uint32) error {
	return deleteKey(m.r.maps[redirectMapNumbers], network32(number))
}

func (m numberMaps) PutNext(number uint32) error {
	m.r.cursor.advance(number)
	return m.r.maps[redirectMapCursor].Put(uint32(0), number)
}

// deleteKey deletes a key. A missing key is not an error.
func deleteKey(m *ebpf.Map, key any) error {
	if err := m.Delete(key); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return err
	}
	return nil
}

// Series identifies the current numbering and is never 0. It is stable across restarts and upgrades, and changes only
// if the pinned maps are removed. Connections redirected under an older series then have no destination. Series is safe
// for concurrent use.
func (r *Redirector) Series() uint32 {
	return r.series
}

// UpdateRules changes the set of redirected destinations, in time proportional to the changes. Of several rules for one
// address, the first applies. IPv4 addresses may be plain or IPv4-mapped. New destinations are assigned a number. Removed
// destinations are no longer redirected, but keep their number for [Options.Grace].
//
// Call it regularly, even without changes, to release expired numbers. After an error, the next changes must be complete.
func (r *Redirector) UpdateRules(changes redirection.Changes) (numbering.Result, error) {
	r.setting.Lock()
	defer r.setting.Unlock()
	now, err := sinceBoot()
	if err != nil {
		return numbering.Result{}, err
	}
	return r.numbers.Update(changes, now)
}

// Reset marks removed destinations whose address no longer exists. Each connection to them is reset when the
// application next uses it, which makes the application reconnect to the replacement.
func (r *Redirector) Reset(exists func(netip.Addr) bool) error {
	r.setting.Lock()
	defer r.setting.Unlock()
	return r.numbers.MarkGone(exists)
}

// Destination returns the destination that a loopback address is assigned to, including a removed destination that
// still has its number.
func (r *Redirector) Destination(loopback netip.Addr) (netip.AddrPort, bool) {
	return r.numbers.Destination(loopback)
}

// Number returns the loopback address to which connections to a destination are redirected.
func (r *Redirector) Number(to netip.AddrPort) (netip.Addr, bool) {
	return r.numbers.Number(to)
}

// IsDeletedService reports whether a destination belonged to a Service that this process has redirected, and that has
// been deleted within [Options.Grace].
func (r *Redirector) IsDeletedService(to netip.AddrPort) bool { return r.numbers.IsDeletedService(to) }

// sinceBoot returns the time since boot. Like the pinned maps, this clock survives process restarts.
func sinceBoot() (time.Duration, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return 0, fmt.Errorf("failed to read the clock: %w", err)
	}
	return time.Duration(ts.Nano()), nil
}
