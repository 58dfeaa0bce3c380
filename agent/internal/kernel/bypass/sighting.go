package bypass

import (
	"fmt"
	"net/netip"
)

// Sighting is HTTP/2 traffic of a redirected pod that its sidecar does not parse, or parses only because the port was
// detected.
type Sighting struct {
	Network uint64 // the pod's network namespace cookie
	Dialed  netip.AddrPort
	// Handshake is set if the connection began with the client's preface and the server's SETTINGS, or is
	// proxied. Otherwise it predates the watcher, and another protocol may carry the frames, as on a connection to a proxy.
	Handshake bool
}

// TakeSightings returns the sightings since its last call.
func (w *Watcher) TakeSightings() (all []Sighting, err error) {
	var keys []programSighting
	var key programSighting
	var unused uint64
	entries := w.objects.Sightings.Iterate()
	for entries.Next(&key, &unused) {
		keys = append(keys, key)
	}
	if err := entries.Err(); err != nil {
		return nil, fmt.Errorf("failed to list HTTP/2 connections: %w", err)
	}
	for _, k := range keys {
		_ = w.objects.Sightings.Delete(k) // otherwise the next call returns it again
		all = append(all, Sighting{Network: k.Network, Dialed: k.Dialed.withPort(k.DialedPort), Handshake: k.Handshake != 0})
	}
	return all, nil
}
