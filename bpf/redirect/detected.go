package redirect

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/numbering"
)

// detectedKey is the key of detected_ports in detected.h.
type detectedKey struct {
	Network     uint64
	Destination redirectDestination
	_           uint32
}

// SetDetected replaces the destinations at which a network namespace is proxied if their rule applies only to detected
// clients.
func (r *Redirector) SetDetected(cookie uint64, destinations []netip.AddrPort) error {
	m := r.maps[redirectMapDetectedPorts]
	r.detectedMu.Lock()
	defer r.detectedMu.Unlock()
	var kept []netip.AddrPort
	var errs []error
	for _, to := range r.detected[cookie] {
		if slices.Contains(destinations, to) {
			kept = append(kept, to)
		} else if err := deleteKey(m, detectedKeyOf(cookie, to)); err != nil {
			kept = append(kept, to)
			errs = append(errs, err)
		}
	}
	for _, to := range destinations {
		if slices.Contains(kept, to) {
			continue
		}
		if err := m.Put(detectedKeyOf(cookie, to), uint32(0)); err != nil {
			errs = append(errs, err)
		} else {
			kept = append(kept, to)
		}
	}
	r.detected[cookie] = kept
	if len(kept) == 0 {
		delete(r.detected, cookie)
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("failed to update the detected ports of a network namespace: %w", err)
	}
	return nil
}

func detectedKeyOf(cookie uint64, to netip.AddrPort) detectedKey {
	return detectedKey{Network: cookie, Destination: destinationOf(numbering.Key(to))}
}

// isDetected reports whether [Redirector.SetDetected] has listed a destination for a network namespace.
func (r *Redirector) isDetected(cookie uint64, to netip.AddrPort) bool {
	var unused uint32
	return r.maps[redirectMapDetectedPorts].Lookup(detectedKeyOf(cookie, to), &unused) == nil
}

// readDetected loads what an earlier process has set.
func (r *Redirector) readDetected() error {
	r.detected = map[uint64][]netip.AddrPort{}
	m := r.maps[redirectMapDetectedPorts]
	var key detectedKey
	var unused uint32
	it := m.Iterate()
	for it.Next(&key, &unused) {
		r.detected[key.Network] = append(r.detected[key.Network], key.Destination.addrPort())
	}
	if err := it.Err(); err != nil {
		return fmt.Errorf("failed to list the detected ports: %w", err)
	}
	return nil
}
