package calls

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// A client whose calls are missing from the call history may be gone by the time that someone lists unused methods, as
// a nightly Job is. The receiver therefore remembers such clients.

// maxUnrecorded limits the remembered workloads. The most recent ones are kept, which suffices for a warning.
const maxUnrecorded = 256

// Unauthenticated is the reason for which the call history ignores a sidecar's reports.
const Unauthenticated = "calls are not counted because the pod is not authenticated"

// unrecordedClient is the last pod of a workload whose calls were missing from the call history.
type unrecordedClient struct {
	callstats.Silent
	Workload callstats.Party `json:"workload"` // only the namespace if the pod is unknown
	Last     time.Time       `json:"last"`
}

// NoteUnrecorded remembers connected clients whose calls are missing from the call history.
func (r *Receiver) NoteUnrecorded(clients ...callstats.Silent) {
	for _, c := range clients {
		namespace, name, _ := strings.Cut(c.Client, "/")
		c.Reason = sanitize(c.Reason)
		client := unrecordedClient{Silent: c, Workload: callstats.Party{Namespace: namespace}, Last: time.Now().UTC()}
		if pod := r.o.Store.Pod(namespace, name); pod != nil {
			client.Workload = partyOf(pod.Workload, pod.OwnerName).Stable()
		}
		r.mu.Lock()
		if r.state != nil {
			r.state.addUnrecorded(client)
		}
		r.mu.Unlock()
	}
}

func (s *state) addUnrecorded(c unrecordedClient) {
	if dayOf(s.unrecorded[c.Workload].Last) != dayOf(c.Last) {
		s.changes++
	}
	s.unrecorded[c.Workload] = c
	if len(s.unrecorded) > maxUnrecorded {
		byTime := func(a, b unrecordedClient) int { return a.Last.Compare(b.Last) }
		delete(s.unrecorded, slices.MinFunc(slices.Collect(maps.Values(s.unrecorded)), byTime).Workload)
	}
}

// Unrecorded returns the clients whose calls within the given number of days may be missing from the call history:
// first those that are connected, and then one for each workload that was.
func (r *Receiver) Unrecorded(days int) []callstats.Silent {
	since := startOfPeriod(days)
	clients := r.currentUnrecorded(since, true)
	var earlier []callstats.Silent
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state == nil {
		return clients
	}
	for _, c := range r.state.unrecorded {
		isListed := slices.ContainsFunc(clients, func(s callstats.Silent) bool { return s.Client == c.Client })
		if !isListed && !c.Last.Before(since) {
			c.Reason += " (last seen on " + c.Last.Format(time.DateOnly) + ")"
			earlier = append(earlier, c.Silent)
		}
	}
	slices.SortFunc(earlier, func(a, b callstats.Silent) int { return cmp.Compare(a.Client, b.Client) })
	return append(clients, earlier...)
}

// currentUnrecorded returns the connected clients without a call history, and those that lost calls after a time.
func (r *Receiver) currentUnrecorded(since time.Time, withTools bool) (clients []callstats.Silent) {
	if r.o.Unrecorded != nil {
		clients = r.o.Unrecorded(withTools)
	}
	return append(clients, r.Undercounted(since)...)
}

// maxServedHTTP limits the remembered servers of plain HTTP requests. The most recent ones are kept.
const maxServedHTTP = 4096

// addServedHTTP remembers that a workload received a request without a gRPC method. The metrics cannot tell, because
// they drop idle series.
func (s *state) addServedHTTP(callee callstats.Party, now time.Time) {
	to := callstats.Party{Namespace: callee.Namespace, Workload: callee.Workload}
	if to.Workload == "" {
		return
	}
	s.servedHTTP[to] = now.UTC()
	if len(s.servedHTTP) > maxServedHTTP {
		byTime := func(a, b callstats.Party) int { return s.servedHTTP[a].Compare(s.servedHTTP[b]) }
		delete(s.servedHTTP, slices.MinFunc(slices.Collect(maps.Keys(s.servedHTTP)), byTime))
	}
}

// ServingHTTP returns the workloads that received requests without a gRPC method within the given number of days. An
// empty namespace selects all.
func (r *Receiver) ServingHTTP(namespace string, days int) (workloads []callstats.Party) {
	since := startOfPeriod(days)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state == nil {
		return nil
	}
	for to, last := range r.state.servedHTTP {
		if (namespace == "" || to.Namespace == namespace) && !last.Before(since) {
			workloads = append(workloads, to)
		}
	}
	return callstats.SortParties(workloads)
}

// startOfPeriod returns the start of the UTC day that was the given number of days ago.
func startOfPeriod(days int) time.Time {
	const maxDays = 100 * 365
	return time.Now().UTC().AddDate(0, 0, -min(days, maxDays)).Truncate(24 * time.Hour)
}
