package attribution

import (
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// ResolveUpdate completes the lookups of an update.
func (r *Resolver) ResolveUpdate(c *Caller, u *ledger.Update) {
	others, known := evidenceIn(&u.Flush, u.Missing), r.newLookups()
	u.Found = make(map[uint64]*totals.Attribution, len(u.Missing))
	for _, i := range u.Missing {
		counter := &u.Counters[i]
		a := r.seriesOf(c, &counter.Tags, others, known)
		u.Found[counter.ID] = &a
		if counter.Owner == "" && a.Row.Service != "" {
			u.Unready[a.Row.Service] = true
		}
	}
	u.Described, u.Denied = r.describedStreams(&u.Flush, known), r.deniedClusters(c, &u.Flush)
	for service := range u.Unready {
		u.Unready[service] = r.Behind(service).Unready
	}
	for cluster := range u.Clusters {
		u.Clusters[cluster] = r.resolveCluster(c, cluster)
	}
}

// evidence is what the counters of a flush reveal about each other.
type evidence struct {
	answered map[string]bool   // the paths that a server has handled
	owners   map[string]string // by cluster: an owner that it has sent calls to
}

// evidenceIn returns the evidence for attributing the counters with the given indexes.
func evidenceIn(f *decode.Flush, missing []int) evidence {
	if len(missing) == 0 {
		return evidence{}
	}
	e := evidence{answered: map[string]bool{}, owners: map[string]string{}}
	for _, i := range missing {
		if t := &f.Counters[i].Tags; t.IsAnswered() {
			e.answered[decode.WithoutQuery(t.Path)] = true
		}
	}
	for i := range f.Counters {
		if t := &f.Counters[i].Tags; t.Owner != "" {
			e.owners[t.Cluster] = t.OwnerName()
		}
	}
	return e
}

// seriesOf attributes a counter to a workload and method.
func (r *Resolver) seriesOf(c *Caller, t *decode.Tags, others evidence, known *lookups) totals.Attribution {
	a := totals.Attribution{Row: totals.RowKey{Caller: c.Party.Stable()}, Outcome: t.Outcome()}
	a.Row.Service = known.calledService(c.Namespace, t.Cluster)
	ownerName, encrypted := strings.CutSuffix(t.Owner, callstats.EncryptedSuffix)
	a.Row.Encrypted = encrypted
	owner := r.findOwner(ownerName)
	if owner != nil {
		_, name, _ := strings.Cut(ownerName, "/")
		a.Row.Callee = PartyOf(owner.Workload, owner.Name)
		a.Row.Callee.Revision = name
	}
	a.Provisional = ownerName != "" && owner == nil
	if ownerName == "" && a.Row.Service != "" {
		a.Row.Callee, a.Provisional = r.Behind(a.Row.Service).workload, true
	} else if ownerName == "" && resources.HasAddress(t.Cluster) {
		// The address may be that of a pod which is gone. Earlier calls show whose pod it was.
		if earlier := r.findOwner(others.owners[t.Cluster]); earlier != nil {
			a.Row.Callee = PartyOf(earlier.Workload, earlier.Name)
		}
	}
	if t.IsHTTP {
		a.Row.Method = callstats.MethodHTTP
		return a
	}
	path := decode.WithoutQuery(t.Path)
	service, method := resources.ParseCallPath(path)
	a.Row.Method = callstats.MethodOther
	if service == "" || len(path) > decode.MaxText {
		return a
	}
	name := service + "/" + method
	if others.answered[path] || r.isKnownMethod(c, service, method, a.Row.Service, owner, known) {
		a.Row.Method = name
		return a
	}
	a.Row.Method, a.Provisional = service+"/"+callstats.MethodOther, true
	return a
}

// CountPlaintextFallbacks returns [callstats.Row.PlaintextFallbacks].
func (r *Resolver) CountPlaintextFallbacks(row *callstats.Row) uint64 {
	if row.ClusterIPFallbacks == 0 || !r.Behind(row.Service).usesTLS() || !r.callsWithTLS(row.Caller) {
		return 0
	}
	return row.ClusterIPFallbacks
}

// callsWithTLS reports whether a workload has pods on this node, which all have mTLS.
func (r *Resolver) callsWithTLS(workload callstats.Party) (found bool) {
	for _, pod := range r.Store.OnNode(r.Node) {
		if pod.Namespace == workload.Namespace && PartyOf(pod.Workload, pod.OwnerName).Stable().Workload == workload.Workload {
			if pod.TLS == nodecache.TLSDisabled {
				return false
			}
			found = true
		}
	}
	return found
}
