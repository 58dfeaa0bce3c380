// Package checkpointfile implements the container format of the agent's checkpoint file. It does not interpret the
// contents of sections.
//
// # Format
//
// The file is a sequence of sections between a header and a trailer:
//
//	file    = "fingerpost checkpoint\n" version:uint32 section* 0:uint8 sections:uint32
//	section = 1:uint8 name kind:uint8 line version:uint64 length:uint64 payload crc:uint32
//
// Integers are little-endian. A name, line, key or value is a uvarint length followed by its bytes. The checksum is the
// CRC-32C of the section, starting at its first byte.
//
// A section's kind determines how two versions of it are merged, so that an agent can preserve sections that it does
// not understand. For a [Unit] section, the higher version wins. The payload of a [Keyed] section is a sequence of
// entries, and the newer entry for each key wins:
//
//	entry = key stamp:int64 seen:int64 until:int64 value
//
// Agents of all releases read and write this format, sometimes concurrently on one node.
package checkpointfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/bits"
	"slices"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
)

const (
	magic   = "fingerpost checkpoint\n"
	version = 1

	// MaxSize is the maximum file size, in bytes. Agents never write a larger file.
	MaxSize = statedir.MaxSize
	// MaxName is the maximum length of a name, line or key, in bytes.
	MaxName = 4 << 10
)

// The kinds of a [Section].
const (
	Unit  = 1
	Keyed = 2
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Section is one section of a file.
type Section struct {
	Name string
	Kind byte
	// Line scopes the Version of a [Unit] section: versions are comparable only within the same line.
	Line    string
	Version uint64
	Payload []byte
	// Entries are written after Payload. A parsed section has only Payload; see [Section.ParseEntries].
	Entries []Entry
}

// Entry is one entry of a [Keyed] section.
type Entry struct {
	Key   string
	Stamp int64 // Unix time in nanoseconds; the newer entry has the later stamp
	Seen  int64 // Unix time in seconds at which an agent last had the entry
	Until int64 // Unix time in seconds at which the entry expires; 0 means never
	Value []byte
}

// Find returns the section with the given name, or the zero Section if there is none.
func Find(sections []Section, name string) Section {
	for _, s := range sections {
		if s.Name == name {
			return s
		}
	}
	return Section{}
}

// Parse parses a complete file. The returned sections alias data.
func Parse(data []byte) ([]Section, error) {
	rest, ok := bytes.CutPrefix(data, []byte(magic))
	if !ok || len(rest) < 4 {
		return nil, errors.New("not a checkpoint file")
	}
	if v := binary.LittleEndian.Uint32(rest); v != version {
		return nil, &statedir.VersionError{Found: int(v), Supported: version}
	}
	var sections []Section
	for r := (reader{rest[4:]}); ; {
		begin := r.rest
		switch r.byte() {
		case 1:
		case 0:
			if n := r.uint32(); r.rest == nil || len(r.rest) > 0 || int(n) != len(sections) {
				return nil, errors.New("invalid trailer")
			}
			return sections, nil
		default:
			return nil, fmt.Errorf("truncated or corrupt after section %d", len(sections))
		}
		s := Section{Name: string(r.bytes(MaxName)), Kind: r.byte(), Line: string(r.bytes(MaxName)), Version: r.uint64()}
		s.Payload = r.next(r.uint64())
		size := len(begin) - len(r.rest)
		if sum := r.uint32(); r.rest == nil || sum != crc32.Checksum(begin[:size], castagnoli) {
			return nil, fmt.Errorf("section %d is corrupt", len(sections)+1)
		}
		if slices.ContainsFunc(sections, func(o Section) bool { return o.Name == s.Name }) {
			return nil, fmt.Errorf("duplicate section %q", s.Name)
		}
		sections = append(sections, s)
	}
}

// ParseEntries parses the payload of a [Keyed] section. The returned entries alias the payload.
func (s *Section) ParseEntries() ([]Entry, error) {
	var entries []Entry
	for r := (reader{s.Payload}); len(r.rest) > 0; {
		e := Entry{Key: string(r.bytes(MaxName)), Stamp: int64(r.uint64()), Seen: int64(r.uint64()), Until: int64(r.uint64())}
		e.Value = r.bytes(MaxSize)
		if r.rest == nil {
			return nil, fmt.Errorf("section %s has a corrupt entry %d", s.Name, len(entries)+1)
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// reader consumes values from rest. After a read past the end, rest is nil and all further reads fail.
type reader struct{ rest []byte }

func (r *reader) next(n uint64) []byte {
	if r.rest == nil || n > uint64(len(r.rest)) {
		r.rest = nil
		return nil
	}
	b := r.rest[:n:n]
	r.rest = r.rest[n:]
	return b
}

func (r *reader) byte() byte {
	if b := r.next(1); b != nil {
		return b[0]
	}
	return 0xff
}

func (r *reader) uint32() uint32 {
	if b := r.next(4); b != nil {
		return binary.LittleEndian.Uint32(b)
	}
	return 0
}

func (r *reader) uint64() uint64 {
	if b := r.next(8); b != nil {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

func (r *reader) bytes(limit uint64) []byte {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 || n > limit {
		r.rest = nil
		return nil
	}
	r.rest = r.rest[size:]
	return r.next(n)
}

// Write writes a complete file.
func Write(to io.Writer, sections []Section) error {
	out := bufio.NewWriterSize(to, 1<<16) // keeps the first error for Flush
	_, _ = out.Write(binary.LittleEndian.AppendUint32([]byte(magic), version))
	for i := range sections {
		sections[i].write(out)
	}
	_, _ = out.Write(binary.LittleEndian.AppendUint32([]byte{0}, uint32(len(sections))))
	return out.Flush()
}

func (s *Section) write(out *bufio.Writer) {
	sum := crc32.New(castagnoli)
	write := func(b []byte) {
		_, _ = sum.Write(b)
		_, _ = out.Write(b)
	}
	head := appendBytes([]byte{1}, s.Name)
	head = appendBytes(append(head, s.Kind), s.Line)
	head = binary.LittleEndian.AppendUint64(head, s.Version)
	write(binary.LittleEndian.AppendUint64(head, uint64(s.Size())))
	write(s.Payload)
	for i := range s.Entries {
		e := &s.Entries[i]
		head = appendBytes(head[:0], e.Key)
		head = binary.LittleEndian.AppendUint64(head, uint64(e.Stamp))
		head = binary.LittleEndian.AppendUint64(head, uint64(e.Seen))
		head = binary.LittleEndian.AppendUint64(head, uint64(e.Until))
		write(binary.AppendUvarint(head, uint64(len(e.Value))))
		write(e.Value)
	}
	_, _ = out.Write(binary.LittleEndian.AppendUint32(nil, sum.Sum32()))
}

// Size returns the length of the payload in the file.
func (s *Section) Size() int {
	n := len(s.Payload)
	for i := range s.Entries {
		n += s.Entries[i].Size()
	}
	return n
}

// Size returns the length of the entry in the file.
func (e *Entry) Size() int {
	return uvarintSize(len(e.Key)) + len(e.Key) + 3*8 + uvarintSize(len(e.Value)) + len(e.Value)
}

func uvarintSize(n int) int { return (bits.Len64(uint64(n)|1) + 6) / 7 }

func appendBytes(to []byte, b string) []byte {
	return append(binary.AppendUvarint(to, uint64(len(b))), b...)
}
