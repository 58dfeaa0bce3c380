// Package checkpointfile encodes and decodes the file in which the agents of a node keep
// what they learned. The package knows how the file is built, not what its sections say.
//
// # Format
//
// The file is a sequence of sections between a header and an end mark:
//
//	file    = "fingerpost checkpoint\n" version:uint32 section* 0:uint8 sections:uint32
//	section = 1:uint8 name kind:uint8 line version:uint64 length:uint64 payload crc:uint32
//
// Integers are little-endian. A name, line, key or value is its length as a uvarint,
// then its bytes. The checksum is the CRC-32C of its section from the first byte on.
//
// The kind of a section says how two versions of the section are merged, so that a
// program keeps sections that it does not know. Of a [Unit] the higher version wins. The
// payload of a [Keyed] section is a sequence of entries, and the newer entry of each key
// wins:
//
//	entry = key stamp:int64 seen:int64 until:int64 value
//
// Agents of all releases read and write this format, also side by side on one node.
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

	"github.com/fingerpost/fingerpost/internal/statedir"
)

const (
	magic   = "fingerpost checkpoint\n"
	version = 1

	// MaxSize is the largest file that is read, in bytes. A larger file is none that an
	// agent wrote.
	MaxSize = statedir.MaxSize
	// MaxName is the largest length of a name, line or key, in bytes.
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
	// Line says which versions of a [Unit] can be compared: those of the same line.
	Line    string
	Version uint64
	Payload []byte
	// Entries are written behind Payload. Sections that were read have Payload alone; see
	// [Section.ParseEntries].
	Entries []Entry
}

// Entry is one entry of a [Keyed] section.
type Entry struct {
	Key   string
	Stamp int64 // Unix time in nanoseconds; the newer entry has the later stamp
	Seen  int64 // Unix time in seconds at which an agent last had the entry
	Until int64 // Unix time in seconds at which the entry ends; 0 is never
	Value []byte
}

// Find returns the section of the name, the zero Section if there is none.
func Find(sections []Section, name string) Section {
	for _, s := range sections {
		if s.Name == name {
			return s
		}
	}
	return Section{}
}

// Parse reads a whole file. The sections refer to data.
func Parse(data []byte) ([]Section, error) {
	rest, ok := bytes.CutPrefix(data, []byte(magic))
	if !ok || len(rest) < 4 {
		return nil, errors.New("is not a checkpoint")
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
				return nil, errors.New("has a wrong end")
			}
			return sections, nil
		default:
			return nil, fmt.Errorf("is cut off or damaged behind section %d", len(sections))
		}
		s := Section{Name: string(r.bytes(MaxName)), Kind: r.byte(), Line: string(r.bytes(MaxName)), Version: r.uint64()}
		s.Payload = r.next(r.uint64())
		size := len(begin) - len(r.rest)
		if sum := r.uint32(); r.rest == nil || sum != crc32.Checksum(begin[:size], castagnoli) {
			return nil, fmt.Errorf("is damaged in section %d", len(sections)+1)
		}
		if slices.ContainsFunc(sections, func(o Section) bool { return o.Name == s.Name }) {
			return nil, fmt.Errorf("has section %q twice", s.Name)
		}
		sections = append(sections, s)
	}
}

// ParseEntries reads the payload of a [Keyed] section. The entries refer to the payload.
func (s *Section) ParseEntries() ([]Entry, error) {
	var entries []Entry
	for r := (reader{s.Payload}); len(r.rest) > 0; {
		e := Entry{Key: string(r.bytes(MaxName)), Stamp: int64(r.uint64()), Seen: int64(r.uint64()), Until: int64(r.uint64())}
		e.Value = r.bytes(MaxSize)
		if r.rest == nil {
			return nil, fmt.Errorf("section %s is damaged in entry %d", s.Name, len(entries)+1)
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// reader reads from the front of rest. Once more is read than there is, rest is nil, and
// every further value is zero.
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

// Write writes a whole file.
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
