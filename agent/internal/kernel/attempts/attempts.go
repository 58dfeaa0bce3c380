//go:build linux

// Package attempts reads the kernel's records of the connections of redirected applications that fail before a sidecar
// can parse a call. bpf/attempts.h has the maps.
package attempts

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// Reason is how a connection failed. It has the values of enum failure_reason.
type Reason uint64

// The reasons. The connect hook refuses a connection for the first three.
const (
	NoReadyPod        Reason = iota + 1
	NoSidecar                // the caller is strict, and its sidecar does not listen
	UnsupportedSocket        // the caller is strict, and its socket cannot reach the sidecar
	Rejected                 // with an RST
	Unanswered               // no response to the SYN, or an ICMP error
	ClosedEarly              // the server sent no byte in response to an HTTP/2 preface or a TLS handshake
	TunnelClosed             // like ClosedEarly, but in a tunnel, whose failures the sidecar counts
	NotTLS                   // the server responded to a TLS handshake in another protocol
	NotHTTP2                 // the server responded to an HTTP/2 preface in another protocol
)

// IsAfterConnecting reports whether the connection was established.
func (r Reason) IsAfterConnecting() bool { return r >= ClosedEarly }

// Flow identifies the connections of one pod to one destination.
type Flow struct {
	Network uint64 // the pod's network namespace cookie
	Dialed  netip.AddrPort
}

// Failure describes the failed connections of a flow.
type Failure struct {
	Flow
	Count  uint64 // since the record was created
	Reason Reason // of the last failure
	// UsesTLS is set if that connection began with a TLS handshake.
	UsesTLS bool
	// Since is the first failure after the last success. It is zero if the last connection succeeded.
	Since, Last time.Time
	// LongestPause is the longest time between two failures since then.
	LongestPause time.Duration
}

// The layouts of struct flow and struct failure.
type (
	flowKey struct {
		Network uint64
		Dialed  [16]byte
		Port    uint64
	}
	failureValue struct{ Count, Reason, UsesTLS, Since, Last, LongestPause uint64 }
)

// Sweep returns the records that keep accepts, and deletes the others. dir has the pins of the redirection programs.
func Sweep(dir string, keep func(*Failure) bool) ([]Failure, error) {
	failures, err := ebpf.LoadPinnedMap(filepath.Join(dir, "failures"), nil)
	if err != nil {
		return nil, fmt.Errorf("failed to open the map of failed connections: %w", err)
	}
	defer failures.Close()
	records, err := readAll[flowKey, failureValue](failures)
	if err != nil {
		return nil, fmt.Errorf("failed to list failed connections: %w", err)
	}
	var monotonic unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &monotonic); err != nil {
		return nil, fmt.Errorf("failed to read the clock: %w", err)
	}
	boot := time.Now().Add(-time.Duration(monotonic.Nano()))
	var kept []Failure
	used := map[uint64]uint64{}
	for key, value := range records {
		f := decode(key, value, boot)
		isBeingWritten := value.Last == 0
		switch {
		case isBeingWritten:
			used[key.Network]++
		case keep(&f):
			used[key.Network]++
			kept = append(kept, f)
		default:
			_ = failures.Delete(key) // otherwise the next sweep tries again
		}
	}
	return kept, correctShares(dir, used)
}

func decode(key flowKey, value failureValue, boot time.Time) Failure {
	f := Failure{
		Flow:         Flow{key.Network, netip.AddrPortFrom(netip.AddrFrom16(key.Dialed).Unmap(), uint16(key.Port))},
		Count:        value.Count,
		Reason:       Reason(value.Reason),
		UsesTLS:      value.UsesTLS != 0,
		Last:         boot.Add(time.Duration(value.Last)),
		LongestPause: time.Duration(value.LongestPause),
	}
	if value.Since != 0 {
		f.Since = boot.Add(time.Duration(value.Since))
	}
	return f
}

// correctShares tells the kernel how many records each pod has left.
func correctShares(dir string, used map[uint64]uint64) error {
	m, err := ebpf.LoadPinnedMap(filepath.Join(dir, "failure_shares"), nil)
	if err != nil {
		return fmt.Errorf("failed to open the pods' shares of failed connections: %w", err)
	}
	defer m.Close()
	shares, err := readAll[uint64, uint64](m)
	for network, n := range shares {
		if used[network] == 0 {
			err = errors.Join(err, m.Delete(network))
		} else if used[network] != n {
			err = errors.Join(err, m.Put(network, used[network]))
		}
	}
	if err != nil {
		return fmt.Errorf("failed to update the pods' shares of failed connections: %w", err)
	}
	return nil
}

func readAll[K comparable, V any](m *ebpf.Map) (map[K]V, error) {
	all := map[K]V{}
	var key K
	var value V
	entries := m.Iterate()
	for entries.Next(&key, &value) {
		all[key] = value
	}
	return all, entries.Err()
}
