package nodecache

import (
	"encoding/binary"
	"slices"
)

// PortSet is an immutable set of ports. Unlike a slice, it can be compared with ==. The zero value is empty.
type PortSet struct {
	ports string // sorted, two bytes each
}

// NewPortSet returns the set of the given ports.
func NewPortSet(ports ...uint16) PortSet {
	var b []byte
	for _, port := range slices.Compact(slices.Sorted(slices.Values(ports))) {
		b = binary.BigEndian.AppendUint16(b, port)
	}
	return PortSet{string(b)}
}

// List returns the ports, sorted.
func (s PortSet) List() (ports []uint16) {
	for pair := range slices.Chunk([]byte(s.ports), 2) {
		ports = append(ports, binary.BigEndian.Uint16(pair))
	}
	return ports
}
