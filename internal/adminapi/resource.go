package adminapi

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// Resource is a resource of the controller's APIService. It is either a list, whose objects are the rows of one
// endpoint, or a group of endpoints, each of which is one object.
type Resource struct {
	Name string // in URLs, such as owners
	Kind string
	// Columns are the columns of kubectl get, after NAME.
	Columns []string
	// Summarize identifies a row and returns its cells. It is nil unless the resource is a list.
	Summarize func(row json.RawMessage) (Summary, error)
}

// IsList reports whether the resource's objects are the rows of one endpoint.
func (r *Resource) IsList() bool { return r.Summarize != nil }

// Endpoints returns the endpoints that the resource exposes, in the order of the table.
func (r *Resource) Endpoints() []*Endpoint {
	return slices.DeleteFunc(slices.Clone(table), func(e *Endpoint) bool { return e.Resource != r })
}

// Resources returns the resources of the APIService, sorted by name.
func Resources() (all []*Resource) {
	for _, e := range table {
		if e.Resource != nil && !slices.Contains(all, e.Resource) {
			all = append(all, e.Resource)
		}
	}
	slices.SortFunc(all, func(a, b *Resource) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// Summary is what kubectl get prints for a row.
type Summary struct {
	Namespace, Name string
	Cells           []any // one for each of [Resource.Columns]
}

// summarize adapts a function that reads the fields K of a row.
func summarize[K any](f func(K) Summary) func(json.RawMessage) (Summary, error) {
	return func(row json.RawMessage) (Summary, error) {
		key, err := Decode[K](row)
		return f(key), err
	}
}

// joinFirst joins the first items of a list and counts the others, as kubectl does.
func joinFirst(items []string) string {
	const shown = 2
	if len(items) <= shown {
		return strings.Join(items, ",")
	}
	return fmt.Sprintf("%s + %d more...", strings.Join(items[:shown], ","), len(items)-shown)
}
