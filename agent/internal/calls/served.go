package calls

import (
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
)

// reportServed passes the revisions (NAMESPACE/NAME) that have completed a sidecar's calls to [Options.Served].
func (r *Receiver) reportServed(revisions map[string]bool) {
	if r.o.Served == nil {
		return
	}
	for id := range revisions {
		namespace, name, _ := strings.Cut(id, "/")
		if revision := r.o.Store.Revision(namespace, name); revision != nil {
			r.o.Served(revision.Key)
		}
	}
}

// reportServedLoads is like reportServed, for the load reports of a proxyless client.
func (r *Receiver) reportServedLoads(loads []balance.Load) {
	if r.o.Served == nil {
		return
	}
	for i := range loads {
		if pod := r.o.Store.At(loads[i].Addr); pod != nil && loads[i].OK > 0 {
			r.o.Served(pod.Owner)
		}
	}
}
