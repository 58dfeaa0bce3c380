package strict

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/reset"
)

// Caller is an address that connected or sent data to a pod's port in a way that strict mode blocks.
type Caller struct {
	Pod     uint64 // [Pod.ID]
	Port    uint16
	From    netip.Addr
	Last    time.Time
	Refused bool // the last packet was dropped
}

// Callers returns up to 8,192 recent callers in no particular order, including callers of removed pods.
func (f *Filter) Callers() ([]Caller, error) {
	var t table[programCaller, programSeen]
	// Concurrent evictions can abort the iteration. The partial result is acceptable.
	if err := t.read(f.objects.Maps[programMapCallers]); err != nil && !errors.Is(err, ebpf.ErrIterationAborted) {
		return nil, fmt.Errorf("failed to list plaintext callers: %w", err)
	}
	boot, err := bootTime()
	if err != nil {
		return nil, err
	}
	var callers []Caller
	for c, seen := range t.entries {
		callers = append(callers, Caller{Pod: c.To.Pod, Port: uint16(c.To.Port), From: c.From.addr(), Last: boot.Add(time.Duration(seen.Last)), Refused: seen.Refused != 0})
	}
	return callers, nil
}

// Callee is a destination with which a pod has exchanged data without mTLS, on a connection that the pod opened.
// Port 0 is no destination: it means that the pod ran before Last under programs that recorded no callees.
type Callee struct {
	Pod  uint64 // [Pod.ID]
	To   netip.AddrPort
	Last time.Time // of the latest data
}

// Callees returns up to 8,192 recent callees in no particular order, including callees of removed pods. If callees of
// the last day may be missing, it returns an error together with the others.
func (f *Filter) Callees() ([]Callee, error) {
	boot, err := bootTime()
	if err != nil {
		return nil, err
	}
	var t table[programCaller, uint64]
	m := f.objects.Maps[programMapCallees]
	if err = t.read(m); err != nil {
		err = fmt.Errorf("failed to list plaintext destinations: %w", err)
	}
	var callees []Callee
	var recent int
	for c, ns := range t.entries {
		to, last := netip.AddrPortFrom(c.From.addr(), uint16(c.To.Port)), boot.Add(time.Duration(ns))
		callees = append(callees, Callee{Pod: c.To.Pod, To: to, Last: last})
		if time.Since(last) < recentPeriod {
			recent++
		}
	}
	return callees, cmp.Or(f.checkOverflow(recent, boot), err)
}

// RemoveCallees deletes the records of the callees.
func (f *Filter) RemoveCallees(callees []Callee) error {
	t := table[programCaller, uint64]{kernel: f.objects.Maps[programMapCallees], entries: map[programCaller]uint64{}}
	for _, c := range callees {
		to := programPort{Pod: c.Pod, Port: uint32(c.To.Port())}
		t.entries[programCaller{To: to, From: programAddress{Bytes: c.To.Addr().As16()}}] = 0
	}
	return t.prune(nil)
}

// bootTime returns when the kernel's monotonic clock was 0.
func bootTime() (time.Time, error) {
	var clock unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &clock); err != nil {
		return time.Time{}, fmt.Errorf("failed to read the clock: %w", err)
	}
	return time.Now().Add(-time.Duration(clock.Nano())), nil
}

// TakeBlocked returns the open connections that had a packet dropped since the last call. They hang until they are
// reset.
func (f *Filter) TakeBlocked() ([]reset.Connection, error) {
	var t table[programConnection, uint8]
	err := t.read(f.objects.Maps[programMapBlocked])
	var connections []reset.Connection
	for c := range t.entries {
		connections = append(connections, reset.Connection{
			Pod: netip.AddrPortFrom(c.Local.addr(), c.LocalPort), Remote: netip.AddrPortFrom(c.Remote.addr(), c.RemotePort),
		})
	}
	return connections, cmp.Or(err, t.prune(nil))
}

// Dropped returns the number of packets dropped since the programs were first attached, for inbound and outbound
// connections of strict pods.
func (f *Filter) Dropped() (inbound, outbound uint64, err error) {
	m := f.objects.Maps[programMapDropped]
	err = cmp.Or(m.Lookup(uint32(0), &inbound), m.Lookup(uint32(1), &outbound))
	return inbound, outbound, err
}

func (a programAddress) addr() netip.Addr { return netip.AddrFrom16(a.Bytes).Unmap() }
