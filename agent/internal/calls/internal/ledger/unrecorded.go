package ledger

import (
	"cmp"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// A client whose calls are missing from the call history may be gone by the time that someone lists unused methods, as
// a nightly Job is. The ledger therefore remembers such clients.

// maxUnrecorded limits the remembered workloads. The most recent ones are kept, which suffices for a warning.
const maxUnrecorded = 256

// UnrecordedClient is the last pod of a workload whose calls were missing from the call history.
type UnrecordedClient struct {
	callstats.Silent
	Workload callstats.Party `json:"workload"` // only the namespace if the pod is unknown
	Last     time.Time       `json:"last"`
}

// AddUnrecorded remembers a client.
func (l *Ledger) AddUnrecorded(c UnrecordedClient) {
	if dayOf(l.unrecorded[c.Workload].Last) != dayOf(c.Last) {
		l.changes++
	}
	l.unrecorded[c.Workload] = c
	namespaceOf := func(workload callstats.Party) string {
		if workload.Workload == "" {
			return "" // a client can claim any number of namespaces
		}
		return workload.Namespace
	}
	byTime := func(a, b UnrecordedClient) int { return a.Last.Compare(b.Last) }
	fairshare.TrimMap(l.unrecorded, maxUnrecorded, namespaceOf, byTime)
}

// AppendUnrecorded appends the clients that were seen since the given time, unless they are already listed.
func (l *Ledger) AppendUnrecorded(clients []callstats.Silent, since time.Time) []callstats.Silent {
	var earlier []callstats.Silent
	for _, c := range l.unrecorded {
		isListed := slices.ContainsFunc(clients, func(s callstats.Silent) bool { return s.Client == c.Client })
		if !isListed && !c.Last.Before(since) {
			c.Reason += " (last seen on " + c.Last.Format(time.DateOnly) + ")"
			earlier = append(earlier, c.Silent)
		}
	}
	slices.SortFunc(earlier, func(a, b callstats.Silent) int { return cmp.Compare(a.Client, b.Client) })
	return append(clients, earlier...)
}

// maxServedHTTP limits the remembered servers of plain HTTP requests. The most recent ones are kept.
const maxServedHTTP = 4096

// addServedHTTP remembers that a workload received a request without a gRPC method. The metrics cannot tell, because
// they drop idle series.
func (l *Ledger) addServedHTTP(callee callstats.Party, now time.Time) {
	to := callstats.Party{Namespace: callee.Namespace, Workload: callee.Workload}
	if to.Workload == "" {
		return
	}
	l.servedHTTP[to] = now.UTC()
	if len(l.servedHTTP) > maxServedHTTP {
		const batch = maxServedHTTP / 64
		namespaceOf := func(server callstats.Party) string { return server.Namespace }
		fairshare.TrimMap(l.servedHTTP, maxServedHTTP-batch, namespaceOf, time.Time.Compare)
	}
}

// ServingHTTP returns the workloads that received requests without a gRPC method since the given time. An
// empty namespace selects all.
func (l *Ledger) ServingHTTP(namespace string, since time.Time) (workloads []callstats.Party) {
	for to, last := range l.servedHTTP {
		if (namespace == "" || to.Namespace == namespace) && !last.Before(since) {
			workloads = append(workloads, to)
		}
	}
	return callstats.SortParties(workloads)
}
