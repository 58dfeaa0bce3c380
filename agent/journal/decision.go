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

// Decision is one row of the /decisions response.
type Decision struct {
	At   time.Time `json:"at"`
	Kind string    `json:"kind"`
	Says string    `json:"says"`
	// The subjects of the decision. Fields that do not apply are omitted.
	Namespace string `json:"namespace,omitempty"`
	Service   string `json:"service,omitempty"`
	Owner     string `json:"owner,omitempty"`    // uid/revision
	Workload  string `json:"workload,omitempty"` // Kind/name
	Client    string `json:"client,omitempty"`
	// CrossNamespace is set if the decision mentions a workload outside Namespace. The key is always present, because
	// a request for one namespace omits rows without it.
	CrossNamespace bool `json:"cross_namespace"`
}

// Decisions returns the result of [Journal.Last] as admin API rows.
func (j *Journal) Decisions(limit int, keep func(*Entry) bool) []Decision {
	out := []Decision{}
	for _, e := range j.Last(limit, keep) {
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

// Query serves /decisions. It filters by the parameters namespace, service, client and owner (the key or name of an
// owner or its workload). The parameter last limits the result to the most recent decisions; 0 or absent returns all.
func (j *Journal) Query(query url.Values) ([]Decision, error) {
	last, err := strconv.Atoi(cmp.Or(query.Get("last"), "0"))
	if err != nil || last < 0 {
		return nil, fmt.Errorf("invalid last=%q: must be a nonnegative integer", query.Get("last"))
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
