//go:build integration

package redirect_test

import (
	"encoding/binary"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"github.com/fingerpost/fingerpost/bpf/redirect"
)

// verdict returns a program that returns v.
func verdict(v int32) asm.Instructions {
	return asm.Instructions{asm.Mov.Imm(asm.R0, v), asm.Return()}
}

func destinations(from, to int) []netip.AddrPort {
	var list []netip.AddrPort
	for i := from; i < to; i++ {
		list = append(list, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}), 50051))
	}
	return list
}

func number(t testing.TB, r *redirect.Redirector, to netip.AddrPort) netip.Addr {
	t.Helper()
	n, ok := r.Number(to)
	if !ok {
		t.Fatalf("%s has no number", to)
	}
	return n
}

// A removed destination keeps its number across restarts, and the number is not reassigned.
func TestRemovedDestinationKeepsItsNumber(t *testing.T) {
	n := newNode(t)
	r := n.open()
	list := destinations(0, 10)
	give := func(list []netip.AddrPort) {
		t.Helper()
		if done, err := setDestinations(r, list); err != nil || done.Redirected != len(list) || done.Left != 0 {
			t.Fatalf("%+v, %v", done, err)
		}
	}
	give(list)
	was := map[netip.AddrPort]netip.Addr{}
	for _, to := range list {
		was[to] = number(t, r, to)
	}
	give(list[5:])
	for range 2 {
		for _, to := range list[:5] {
			if _, ok := r.Number(to); ok {
				t.Errorf("connections to %s are redirected", to)
			}
			if got, ok := r.Destination(was[to]); !ok || got != to {
				t.Errorf("%s, the number of %s, means %s", was[to], to, got)
			}
		}
		r.Close()
		r = n.open()
	}
	// Other destinations get other numbers. One that is added again has its old number.
	next := destinations(10, 20)
	give(append(next, list[5:]...))
	seen := map[netip.Addr]netip.AddrPort{}
	for to, n := range was {
		seen[n] = to
	}
	for _, to := range next {
		n := number(t, r, to)
		if other, ok := seen[n]; ok {
			t.Errorf("%s has the number of %s", to, other)
		}
		seen[n] = to
	}
	give(append(list, next...))
	for _, to := range list {
		if got := number(t, r, to); got != was[to] {
			t.Errorf("%s came back as %s, and was %s", to, got, was[to])
		}
	}
}

// After the grace period the number is released, and is reused only after all others.
func TestNumberIsReusedAfterTheGrace(t *testing.T) {
	n := newNode(t)
	n.options.Grace = time.Nanosecond
	r := n.open()
	a, b := destinations(0, 1), destinations(1, 2)
	for range 2 {
		if _, err := setDestinations(r, a); err != nil {
			t.Fatal(err)
		}
		was := number(t, r, a[0])
		for range 2 {
			if _, err := setDestinations(r, b); err != nil {
				t.Fatal(err)
			}
		}
		if got, ok := r.Destination(was); ok {
			t.Errorf("%s means %s", was, got)
		}
		r.Close()
		r = n.open()
		if _, err := setDestinations(r, append(a, b...)); err != nil {
			t.Fatal(err)
		}
		if got := number(t, r, a[0]); got == was {
			t.Errorf("%s was given again", got)
		}
	}
	// After the last number, allocation wraps around to the first free one.
	r.SetNext(redirect.Last)
	if _, err := setDestinations(r, destinations(5, 8)); err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"127.254.255.255", "127.1.0.0", "127.1.0.1"} {
		if got := number(t, r, destinations(5+i, 6+i)[0]); got != netip.MustParseAddr(want) {
			t.Errorf("the number %d is %s, want %s", i, got, want)
		}
	}
	r.SetNext(redirect.Last)
	if _, err := setDestinations(r, destinations(5, 9)); err != nil {
		t.Fatal(err)
	}
	if got := number(t, r, destinations(8, 9)[0]); got != netip.MustParseAddr("127.1.0.2") {
		t.Errorf("the number behind those that are taken is %s", got)
	}
}

// Destinations that do not fit in the maps are not redirected. Existing destinations keep their numbers.
func TestNoRoom(t *testing.T) {
	n := newNode(t)
	r, err := redirect.OpenWith(n.options, func(spec *ebpf.CollectionSpec) {
		spec.Maps["destinations"].MaxEntries = 10
		spec.Maps["numbers"].MaxEntries = 16
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	if done, err := setDestinations(r, destinations(5, 15)); err != nil || done != (room{Redirected: 10}) {
		t.Fatal(done, err)
	}
	was := number(t, r, destinations(5, 6)[0])
	if done, err := setDestinations(r, destinations(0, 20)); err != nil || done != (room{Redirected: 10, Left: 10}) {
		t.Error(done, err)
	}
	if got := number(t, r, destinations(5, 6)[0]); got != was {
		t.Errorf("%s, and was %s", got, was)
	}
	// Retired numbers also count toward the limit of 16.
	if done, err := setDestinations(r, destinations(20, 30)); err != nil || done != (room{Redirected: 6, Left: 4}) {
		t.Error(done, err)
	}
	if done, err := setDestinations(r, destinations(5, 15)); err != nil || done != (room{Redirected: 10}) {
		t.Error(done, err)
	}
}

// The maps have their full size.
func TestAllNumbers(t *testing.T) {
	n := newNode(t)
	r := n.open()
	list := destinations(0, 65536+100)
	if done, err := setDestinations(r, list); err != nil || done != (room{Redirected: 65536, Left: 100}) {
		t.Fatal(done, err)
	}
	r.Close()
	r = n.open()
	if done, err := setDestinations(r, list[:1000]); err != nil || done != (room{Redirected: 1000}) {
		t.Fatal(done, err)
	}
	for _, to := range list[:1000] {
		if got, ok := r.Destination(number(t, r, to)); !ok || got != to {
			t.Errorf("%s for %s", got, to)
		}
	}
}

func TestReinstallationContinuesAfterTheOldNumbers(t *testing.T) {
	n := newNode(t)
	n.options.CursorDir = t.TempDir()
	// The second start is close to the end of the range, so the numbers wrap around.
	for _, start := range []string{"127.1.255.250", "127.254.255.250"} {
		r := n.open()
		r.SetNext(binary.BigEndian.Uint32(netip.MustParseAddr(start).AsSlice()))
		list := destinations(0, 10)
		if _, err := setDestinations(r, list); err != nil {
			t.Fatal(err)
		}
		last := number(t, r, list[len(list)-1])
		reinstall := func() {
			r.Close()
			if _, err := redirect.Uninstall(n.options.Dir, false); err != nil {
				t.Fatal(err)
			}
		}
		reinstall()
		r = n.open()
		if _, err := setDestinations(r, list); err != nil {
			t.Fatal(err)
		}
		if got := number(t, r, list[0]).As4(); got != [4]byte{127, last.As4()[1] + 2, 0, 0} {
			t.Errorf("the old numbers end at %s, and the new ones start at %v", last, got)
		}
		reinstall()
	}

	const nobody = 65534 // runs no sidecar
	if _, err := redirect.RemoveCursor(n.options.CursorDir, nobody); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(n.options.CursorDir); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

func TestUnwritableCursorDoesNotStopRedirection(t *testing.T) {
	n := newNode(t)
	n.options.CursorDir = filepath.Join(t.TempDir(), "missing")
	if done, err := setDestinations(n.open(), destinations(0, 10)); err != nil || done.Redirected != 10 {
		t.Error(done, err)
	}
}
