package journal

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Decision is one row of the answer to /decisions.
type Decision struct {
	At   time.Time `json:"at"`
	Kind string    `json:"kind"`
	Says string    `json:"says"`
	// The decision is about these; what does not apply is left out.
	Namespace string `json:"namespace,omitempty"`
	Service   string `json:"service,omitempty"`
	Owner     string `json:"owner,omitempty"`    // uid/revision
	Workload  string `json:"workload,omitempty"` // Kind/name
	Client    string `json:"client,omitempty"`
	// CrossNamespace is set if the decision names a workload of another namespace than Namespace. The key is always
	// present, which distinguishes these rows from those of v0.2.0 and earlier.
	CrossNamespace bool `json:"cross_namespace"`
}

// Decisions is [Journal.Last] in the form of the admin API.
func (j *Journal) Decisions(most int, keep func(*Entry) bool) []Decision {
	out := []Decision{}
	for _, e := range j.Last(most, keep) {
		d := Decision{At: e.At.UTC(), Kind: string(e.Kind), Says: e.String(), Namespace: e.Namespace, Service: e.Service, Client: e.Client}
		d.CrossNamespace = e.CrossNamespace
		if e.Owner != (nodecache.OwnerKey{}) {
			d.Owner = e.Owner.String()
		}
		if e.Workload != (nodecache.Workload{}) {
			d.Workload = e.Workload.String()
		}
		out = append(out, d)
	}
	return out
}

// Query answers /decisions: the last ones, at most the value last (0 or none: all), with the
// namespace, service, client and owner (key or name of the owner or its workload) of the query.
func (j *Journal) Query(query url.Values) ([]Decision, error) {
	last, err := strconv.Atoi(cmp.Or(query.Get("last"), "0"))
	if err != nil || last < 0 {
		return nil, fmt.Errorf("last=%q is not a number", query.Get("last"))
	}
	is := func(key string, values ...string) bool {
		want := query.Get(key)
		return want == "" || slices.Contains(values, want)
	}
	return j.Decisions(cmp.Or(last, j.size), func(e *Entry) bool {
		return is("owner", e.Owner.String(), e.OwnerName, e.Workload.String(), e.Workload.Name) &&
			is("namespace", e.Namespace) && is("service", e.Service) && is("client", e.Client)
	}), nil
}
