package authzreport

import (
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// workloadIndex translates the workloads of call metrics to the names and identities that policies use.
type workloadIndex struct {
	store      *kube.Store
	received   []authz.Row
	namespaces map[string]map[string][]*nodecache.Pod // pods with mTLS, by KIND/NAME; filled on demand
	callers    map[callstats.Party][]mtls.Identity    // filled on demand
}

func newWorkloadIndex(store *kube.Store, received []authz.Row) *workloadIndex {
	return &workloadIndex{
		store:      store,
		received:   received,
		namespaces: map[string]map[string][]*nodecache.Pod{},
		callers:    map[callstats.Party][]mtls.Identity{},
	}
}

func (x *workloadIndex) pods(p callstats.Party) []*nodecache.Pod {
	byName := x.namespaces[p.Namespace]
	if byName == nil {
		byName = map[string][]*nodecache.Pod{}
		for _, pod := range x.store.InNamespace(p.Namespace) {
			if pod.TLS != nodecache.TLSDisabled {
				name := attribution.PartyOf(pod.Workload, pod.OwnerName).Stable().Workload
				byName[name] = append(byName[name], &pod.Pod)
			}
		}
		x.namespaces[p.Namespace] = byName
	}
	return byName[p.Stable().Workload]
}

// name returns a workload's KIND/NAME as a target.
func (x *workloadIndex) name(p callstats.Party) string {
	if pods := x.pods(p); len(pods) > 0 {
		return authz.WorkloadOf(pods[0])
	}
	return p.Stable().Workload
}

// identities returns the identities of a caller's pods with mTLS. Without such pods, the service account comes from the
// caller's latest received call, or is empty.
func (x *workloadIndex) identities(p callstats.Party) []mtls.Identity {
	all := x.callers[p]
	if all != nil {
		return all
	}
	for _, pod := range x.pods(p) {
		id := authz.IdentityOf(pod, pod.ServiceAccount)
		if id.UID = ""; !slices.Contains(all, id) {
			all = append(all, id)
		}
	}
	if all == nil {
		latest := authz.Row{Caller: mtls.Identity{Namespace: p.Namespace, Workload: authz.TargetOf(x.name(p)).Name}}
		for _, row := range x.received {
			if row.Caller.Namespace == p.Namespace && row.Caller.Workload == latest.Caller.Workload && row.Last > latest.Last {
				latest = row
			}
		}
		all = []mtls.Identity{latest.Caller}
	}
	x.callers[p] = all
	return all
}
