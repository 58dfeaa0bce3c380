package calls

import (
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Unauthenticated is the reason for which the call history ignores a sidecar's reports.
const Unauthenticated = "calls are not counted because the pod is not authenticated"

// NoteUnrecorded remembers connected clients whose calls are missing from the call history.
func (r *Receiver) NoteUnrecorded(clients ...callstats.Silent) {
	for _, c := range clients {
		namespace, name, _ := strings.Cut(c.Client, "/")
		c.Reason = decode.Sanitize(c.Reason)
		client := ledger.UnrecordedClient{Silent: c, Workload: callstats.Party{Namespace: namespace}, Last: time.Now().UTC()}
		if pod := r.o.Store.Pod(namespace, name); pod != nil {
			client.Workload = attribution.PartyOf(pod.Workload, pod.OwnerName).Stable()
		}
		r.withLedger(func(l *ledger.Ledger) { l.AddUnrecorded(client) })
	}
}

// Unrecorded returns the clients whose calls within the given number of days may be missing from the call history:
// first those that are connected, and then one for each workload that was.
func (r *Receiver) Unrecorded(days int) []callstats.Silent {
	since := startOfPeriod(days)
	clients := r.currentUnrecorded(since, true)
	r.withLedger(func(l *ledger.Ledger) { clients = l.AppendUnrecorded(clients, since) })
	return clients
}

// currentUnrecorded returns the connected clients without a call history, and those that lost calls after a time.
func (r *Receiver) currentUnrecorded(since time.Time, withTools bool) (clients []callstats.Silent) {
	if r.o.Unrecorded != nil {
		clients = r.o.Unrecorded(withTools)
	}
	return append(clients, r.Undercounted(since)...)
}

// ServingHTTP returns the workloads that received requests without a gRPC method within the given number of days. An
// empty namespace selects all.
func (r *Receiver) ServingHTTP(namespace string, days int) (workloads []callstats.Party) {
	r.withLedger(func(l *ledger.Ledger) { workloads = l.ServingHTTP(namespace, startOfPeriod(days)) })
	return workloads
}

// startOfPeriod returns the start of the UTC day that was the given number of days ago.
func startOfPeriod(days int) time.Time {
	const maxDays = 100 * 365
	return time.Now().UTC().AddDate(0, 0, -min(days, maxDays)).Truncate(24 * time.Hour)
}

// Undercounted returns the pods whose sidecars may have had calls after the given time that were not counted, sorted.
func (r *Receiver) Undercounted(since time.Time) (pods []callstats.Silent) {
	r.withLedger(func(l *ledger.Ledger) { pods = l.Undercounted(since) })
	return pods
}
