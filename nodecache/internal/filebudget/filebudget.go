// Package filebudget limits the total size of the descriptor files kept for all owners. Identical files are
// reference-counted and charged only once.
package filebudget

import "unique"

// File is the content of a file. Identical files share one handle.
type File = unique.Handle[string]

// Limits holds the size limits, in bytes.
type Limits struct {
	Port      int // for one port's files, which are added together
	Namespace int // for all files in a namespace
	// Total is the limit for all files. The last quarter is reserved for namespaces that use at most 1/32 of Total, so
	// that a few large namespaces cannot starve the rest.
	Total int
}

// Limit is the name of a field of [Limits].
type Limit string

// Limit values. The empty Limit means that no limit was exceeded.
const (
	Port      Limit = "port"
	Namespace Limit = "namespace"
	Total     Limit = "total"
)

// Budget counts files against limits. It is not safe for concurrent use.
type Budget struct {
	Limits
	all        refs
	namespaces map[string]*refs
}

// refs counts the references to files.
type refs struct {
	count map[File]int
	bytes int
}

// New returns an empty budget.
func New(l Limits) *Budget {
	return &Budget{Limits: l, all: refs{count: map[File]int{}}, namespaces: map[string]*refs{}}
}

// Add adds a reference to each file. If that would exceed a limit, Add returns the limit and
// adds nothing.
func (b *Budget) Add(namespace string, files []File) Limit {
	if len(files) == 0 {
		return ""
	}
	in := b.namespaces[namespace]
	if in == nil {
		in = &refs{count: map[File]int{}}
	}
	size := 0
	for _, f := range files {
		size += len(f.Value())
	}
	needed, total := in.bytes+in.missing(files), b.Total
	if needed > total/32 {
		total -= total / 4
	}
	switch {
	case size > b.Port:
		return Port
	case needed > b.Namespace:
		return Namespace
	case b.all.bytes+b.all.missing(files) > total:
		return Total
	}
	in.add(files)
	b.all.add(files)
	b.namespaces[namespace] = in
	return ""
}

// Remove undoes [Budget.Add].
func (b *Budget) Remove(namespace string, files []File) {
	in := b.namespaces[namespace]
	if len(files) == 0 || in == nil {
		return
	}
	in.remove(files)
	b.all.remove(files)
	if len(in.count) == 0 {
		delete(b.namespaces, namespace)
	}
}

// Bytes returns the total size of all files.
func (b *Budget) Bytes() int { return b.all.bytes }

// Free returns the number of bytes still available to a namespace.
func (b *Budget) Free(namespace string) int {
	used := 0
	if in := b.namespaces[namespace]; in != nil {
		used = in.bytes
	}
	return max(0, min(b.Namespace-used, b.Total-b.all.bytes))
}

// ByNamespace returns the total size of each namespace's files.
func (b *Budget) ByNamespace() map[string]int {
	bytes := map[string]int{}
	for name, in := range b.namespaces {
		bytes[name] = in.bytes
	}
	return bytes
}

// Largest returns the namespace that uses the most bytes, or "" if there are no files.
func (b *Budget) Largest() (namespace string, bytes int) {
	for name, in := range b.namespaces {
		if in.bytes > bytes || in.bytes == bytes && name < namespace {
			namespace, bytes = name, in.bytes
		}
	}
	return namespace, bytes
}

// missing returns the total size of the files that are not referenced yet.
func (r *refs) missing(files []File) (bytes int) {
	for _, f := range files {
		if r.count[f] == 0 {
			bytes += len(f.Value())
		}
	}
	return bytes
}

func (r *refs) add(files []File) {
	for _, f := range files {
		if r.count[f]++; r.count[f] == 1 {
			r.bytes += len(f.Value())
		}
	}
}

func (r *refs) remove(files []File) {
	for _, f := range files {
		if r.count[f]--; r.count[f] == 0 {
			delete(r.count, f)
			r.bytes -= len(f.Value())
		}
	}
}
