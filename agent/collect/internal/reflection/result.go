package reflection

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"unique"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Result describes the services on one port.
type Result struct {
	nodecache.PortInfo
	// Unsure is set if a transient condition could produce the same State. A second session should confirm it.
	Unsure bool
	// Junk counts the invalid service names and descriptor files, which are omitted from the result.
	Junk int
}

// maxName limits the length of a service name, which is part of a call's :path.
const maxName = 512

// IsValidName reports whether s can be the full name of a gRPC service.
func IsValidName(s string) bool { return len(s) <= maxName && protoreflect.FullName(s).IsValid() }

// validServiceNames returns the distinct valid names that are not infrastructure,
// sorted, and the number of invalid names.
func validServiceNames(listed []string) (names []string, invalid int) {
	for _, name := range listed {
		switch {
		case !IsValidName(name):
			invalid++
		case !nodecache.IsInfrastructure(name):
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), invalid
}

// setServices fills in the port's services from their names and descriptor files.
func (r *Result) setServices(names []string, files *descriptorSet) {
	r.State = nodecache.PortEmpty
	if len(names) > 0 {
		r.State = nodecache.PortServes
	}
	for _, name := range names {
		methods, ok := files.methods[name]
		r.Services = append(r.Services, nodecache.Service{Name: name, Methods: slices.Sorted(maps.Keys(methods)), Undescribed: !ok})
	}
	for _, raw := range files.files {
		r.Files = append(r.Files, unique.Make(string(raw)))
	}
	SortFiles(r.Files)
	r.Linkable = files.isLinkable()
	r.Hash = HashServices(&r.PortInfo)
}

// SortFiles sorts descriptor files by their content.
func SortFiles(files []unique.Handle[string]) {
	slices.SortFunc(files, func(a, b unique.Handle[string]) int { return strings.Compare(a.Value(), b.Value()) })
}

// HashServices returns a hash of everything that a port serves. Agents compare these hashes, so the function must not
// change between releases.
func HashServices(p *nodecache.PortInfo) string {
	h := sha256.New()
	number := func(n int) { h.Write(binary.BigEndian.AppendUint64(nil, uint64(n))) }
	text := func(s string) {
		number(len(s)) // the length prefix makes the encoding unambiguous
		h.Write([]byte(s))
	}
	number(len(p.Services))
	for _, s := range p.Services {
		text(s.Name)
		number(len(s.Methods))
		for _, m := range s.Methods {
			text(m)
		}
		if s.Undescribed {
			number(1)
		} else {
			number(0)
		}
	}
	number(len(p.Files))
	for _, f := range p.Files {
		text(f.Value())
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// Failure classes. See package collect for their meanings.
const (
	Refused     = "refused"
	Unreachable = "unreachable"
	Silent      = "silent"
	Unavailable = "unavailable"
	Nonsense    = "nonsense"
	Deadline    = "deadline"
	Exhausted   = "exhausted"
)

// Failure is the error from a session that produced no result.
type Failure struct {
	Class  string
	Detail string // one line
}

// Error returns the class and the detail.
func (f *Failure) Error() string { return f.Class + ": " + f.Detail }

func budgetFailure(limit string) error {
	return &Failure{Class: Exhausted, Detail: "reflection responses exceed the limit on " + limit}
}
