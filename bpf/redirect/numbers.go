package redirect

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/redirection"
)

// Each destination is assigned a number: a loopback address between firstAddress and lastAddress. The range excludes
// 127.0.0.0/16, which applications use, and the broadcast address.
const (
	firstAddress = 127<<24 | 1<<16
	lastAddress  = 127<<24 | 255<<16 - 1
)

// number is the loopback address assigned to a destination, with its state.
type number struct {
	address uint32 // the loopback address, in host order
	entries
	// retired is when the destination was removed, in nanoseconds since boot, or 0 if it is in use.
	retired uint64
	// gone is set once the destination's address no longer exists. Connections to it are then reset.
	gone bool
}

// numbers maps destinations to numbers and back. The caller must synchronize access.
type numbers struct {
	byDestination map[netip.AddrPort]number
	byAddress     map[uint32]netip.AddrPort
	next          uint32
	series        uint32 // never 0
}

// readNumbers loads the numbers from the pinned maps, where they survive restarts.
func readNumbers(maps map[string]*ebpf.Map) (numbers, error) {
	n := numbers{byDestination: map[netip.AddrPort]number{}, byAddress: map[uint32]netip.AddrPort{}}
	var address uint32
	var value redirectNumber
	it := maps[redirectMapNumbers].Iterate()
	for it.Next(&address, &value) {
		to, host := value.Destination.addrPort(), network32(address)
		n.byDestination[to] = number{address: host, retired: value.Retired, gone: value.Gone != 0}
		n.byAddress[host] = to
		n.next = max(n.next, host+1)
	}
	if err := it.Err(); err != nil {
		return numbers{}, err
	}
	readListed := func(address uint32, e *entries) uint32 {
		e.listed = true
		return address
	}
	readRule := func(rule redirectRule, e *entries) uint32 {
		e.rule = rule.decode()
		return rule.Address
	}
	if err := errors.Join(
		readEntries(maps[redirectMapDestinations], &n, readListed),
		readEntries(maps[redirectMapRules], &n, readRule),
	); err != nil {
		return numbers{}, err
	}
	var cursor uint32
	if err := maps[redirectMapCursor].Lookup(uint32(0), &cursor); err != nil {
		return numbers{}, err
	}
	switch {
	case cursor != 0:
		n.next = cursor
	case n.next == 0:
		// Connections that were redirected before the maps were removed may still be open. A random start makes it
		// unlikely that their numbers are reused.
		n.next = firstAddress + rand.Uint32N(lastAddress-firstAddress+1)
	}
	if err := maps[redirectMapCursor].Lookup(uint32(1), &n.series); err != nil {
		return numbers{}, err
	}
	if n.series == 0 {
		n.series = 1 + rand.Uint32N(math.MaxUint32)
		if err := maps[redirectMapCursor].Put(uint32(1), n.series); err != nil {
			return numbers{}, err
		}
	}
	return n, nil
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
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.numbers.series
}

// allocate returns a free number.
func (n *numbers) allocate() uint32 {
	for {
		if n.next < firstAddress || n.next > lastAddress {
			n.next = firstAddress
		}
		address := n.next
		n.next++
		if _, taken := n.byAddress[address]; !taken {
			return address
		}
	}
}

// Destinations is the result of [Redirector.SetDestinations].
type Destinations struct {
	// Redirected is the number of destinations to which connections are redirected.
	Redirected int
	// Left is the number of destinations that did not fit in the eBPF maps. Connections to them are not redirected.
	Left int
}

// SetDestinations is [Redirector.SetRules] for destinations to which all connections are redirected.
func (r *Redirector) SetDestinations(list []netip.AddrPort) (Destinations, error) {
	all := make([]redirection.Destination, len(list))
	for i, to := range list {
		all[i] = redirection.Destination{Addr: to, Rule: proxyAll}
	}
	return r.SetRules(all)
}

// SetRules replaces the set of redirected destinations. Of several rules for one address, the first applies. IPv4
// addresses may be plain or IPv4-mapped. New destinations are assigned a number. Removed destinations are no longer
// redirected, but keep their number for [Options.Grace]. After an error, the next call completes the update.
func (r *Redirector) SetRules(list []redirection.Destination) (Destinations, error) {
	r.setting.Lock()
	defer r.setting.Unlock()
	now, err := sinceBoot()
	if err != nil {
		return Destinations{}, err
	}
	wanted := make(map[netip.AddrPort]entries, len(list))
	order := make([]netip.AddrPort, 0, len(list))
	for _, d := range list {
		if to := unmap(d.Addr); wanted[to] == (entries{}) && d.Rule != (redirection.Rule{}) {
			wanted[to] = entriesOf(d.Rule)
			order = append(order, to)
		}
	}
	table, reverse := r.maps[redirectMapDestinations], r.maps[redirectMapNumbers]

	var removed, expired []netip.AddrPort
	for to, n := range r.numbers.byDestination { // only changed while setting is held
		switch {
		case wanted[to] != entries{}:
		case n.retired == 0:
			removed = append(removed, to)
		case now-n.retired > uint64(r.options.Grace):
			expired = append(expired, to)
		}
	}
	slices.SortFunc(removed, netip.AddrPort.Compare)
	for _, to := range removed {
		n := r.numbers.byDestination[to]
		if err := r.storeEntries(to, &n, entries{}); err != nil {
			return Destinations{}, fmt.Errorf("failed to remove destination %s: %w", to, err)
		}
		n.retired = now
		if err := reverse.Put(network32(n.address), redirectNumber{Destination: destinationOf(to), Retired: now}); err != nil {
			return Destinations{}, fmt.Errorf("failed to retire the number of %s: %w", to, err)
		}
		r.storeNumber(to, n)
	}
	for _, to := range expired {
		n := r.numbers.byDestination[to]
		if err := deleteKey(reverse, network32(n.address)); err != nil {
			return Destinations{}, fmt.Errorf("failed to release the number of %s: %w", to, err)
		}
		r.mu.Lock()
		delete(r.numbers.byDestination, to)
		delete(r.numbers.byAddress, n.address)
		r.mu.Unlock()
	}

	// Destinations that already have a number come first, so that they keep it when the maps are full.
	slices.SortStableFunc(order, func(a, b netip.AddrPort) int {
		rank := func(to netip.AddrPort) int {
			if _, numbered := r.numbers.byDestination[to]; numbered {
				return 0
			}
			return 1
		}
		return cmp.Compare(rank(a), rank(b))
	})
	var done Destinations
	for _, to := range order {
		n, known := r.numbers.byDestination[to]
		if done.Redirected >= int(table.MaxEntries()) || !known && len(r.numbers.byDestination) >= int(reverse.MaxEntries()) {
			done.Left++
			continue
		}
		done.Redirected++
		if known && n.entries == wanted[to] {
			continue
		}
		if !known {
			n.address = r.numbers.allocate()
			if err := r.maps[redirectMapCursor].Put(uint32(0), r.numbers.next); err != nil {
				return Destinations{}, fmt.Errorf("failed to store the next number: %w", err)
			}
		}
		n.retired, n.gone = 0, false
		// The reverse mapping must exist before any connection uses the number.
		r.storeNumber(to, n)
		if err := reverse.Put(network32(n.address), redirectNumber{Destination: destinationOf(to)}); err != nil {
			return Destinations{}, fmt.Errorf("failed to assign a number to %s: %w", to, err)
		}
		if err := r.storeEntries(to, &n, wanted[to]); err != nil {
			return Destinations{}, fmt.Errorf("failed to add destination %s: %w", to, err)
		}
	}
	return done, nil
}

// Reset marks removed destinations whose address no longer exists. Each connection to them is reset when the
// application next uses it, which makes the application reconnect to the replacement.
func (r *Redirector) Reset(exists func(netip.Addr) bool) error {
	r.setting.Lock()
	defer r.setting.Unlock()
	for to, n := range r.numbers.byDestination {
		if n.retired == 0 || n.gone || exists(to.Addr()) {
			continue
		}
		n.gone = true
		if err := r.maps[redirectMapNumbers].Put(network32(n.address), redirectNumber{Destination: destinationOf(to), Gone: 1, Retired: n.retired}); err != nil {
			return fmt.Errorf("failed to reset connections to %s: %w", to, err)
		}
		r.storeNumber(to, n)
	}
	return nil
}

func (r *Redirector) storeNumber(to netip.AddrPort, n number) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.numbers.byDestination[to] = n
	r.numbers.byAddress[n.address] = to
}

// Destination returns the destination that a loopback address is assigned to, including a removed destination that
// still has its number.
func (r *Redirector) Destination(loopback netip.Addr) (netip.AddrPort, bool) {
	loopback = loopback.Unmap()
	if !loopback.Is4() {
		return netip.AddrPort{}, false
	}
	b := loopback.As4()
	r.mu.RLock()
	defer r.mu.RUnlock()
	to, ok := r.numbers.byAddress[binary.BigEndian.Uint32(b[:])]
	return to, ok
}

// Number returns the loopback address to which connections to a destination are redirected.
func (r *Redirector) Number(to netip.AddrPort) (netip.Addr, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	n, ok := r.numbers.byDestination[unmap(to)]
	if !ok || n.retired != 0 {
		return netip.Addr{}, false
	}
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], n.address)
	return netip.AddrFrom4(b), true
}

func unmap(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().WithZone("").Unmap(), a.Port())
}

// sinceBoot returns the nanoseconds since boot. Like the pinned maps, this clock survives process restarts.
func sinceBoot() (uint64, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return 0, fmt.Errorf("failed to read the clock: %w", err)
	}
	return uint64(ts.Nano()), nil
}
