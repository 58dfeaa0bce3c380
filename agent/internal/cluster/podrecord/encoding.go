package podrecord

import (
	"encoding/binary"
	"net/netip"
)

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// reader decodes the output of appendText, appendBool and package binary. Returned strings alias the input. After the
// first error, failed is set and all reads return zero values.
type reader struct {
	rest   string
	failed bool
}

func (r *reader) fail() { r.rest, r.failed = "", true }

func (r *reader) uvarint() uint64 {
	var head [binary.MaxVarintLen64]byte
	v, n := binary.Uvarint(head[:copy(head[:], r.rest)])
	if n <= 0 {
		r.fail()
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

func (r *reader) varint() int64 {
	v := r.uvarint()
	return int64(v>>1) ^ -int64(v&1) // as binary.AppendVarint writes it
}

// count reads the number of items that follow. Each has at least one byte.
func (r *reader) count() int {
	n := r.uvarint()
	if n > uint64(len(r.rest)) {
		r.fail()
		return 0
	}
	return int(n)
}

func (r *reader) text() string {
	n := r.count()
	s := r.rest[:n]
	r.rest = r.rest[n:]
	return s
}

func (r *reader) byte() byte {
	if r.rest == "" {
		r.fail()
		return 0
	}
	b := r.rest[0]
	r.rest = r.rest[1:]
	return b
}

func (r *reader) bool() bool {
	b := r.byte()
	if b > 1 {
		r.fail()
	}
	return b == 1
}

// The codes in a template key for the tunnels that a sidecar or an agent supports. This agent only distinguishes
// noTunnels. Agents of v0.7.0 read the same keys from relays, and use HTTP/2 CONNECT unless they find rawTunnels.
const noTunnels, rawTunnels = 0, 2

func appendTunnels(b []byte, hasTunnels bool) []byte {
	if hasTunnels {
		return append(b, rawTunnels)
	}
	return append(b, noTunnels)
}

func (r *reader) tunnels() bool {
	code := r.byte()
	if code > rawTunnels {
		r.fail()
	}
	return code != noTunnels
}

func (r *reader) ports() (ports []int32) {
	for range r.count() {
		ports = append(ports, int32(r.varint()))
	}
	return ports
}

// addr reads an IP address. An empty value yields the zero Addr.
func (r *reader) addr() netip.Addr {
	raw := r.text()
	if raw == "" {
		return netip.Addr{}
	}
	addr, ok := netip.AddrFromSlice([]byte(raw))
	if !ok {
		r.fail()
	}
	return addr
}
