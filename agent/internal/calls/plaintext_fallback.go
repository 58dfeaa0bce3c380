package calls

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A permissive sidecar that cannot reach the servers' sidecars calls the ClusterIP in plaintext. These calls succeed, so
// no failure reveals that they skip mTLS, authorization and load balancing.

var descPlaintextFallbacks = prometheus.NewDesc("fingerpost_plaintext_fallback_calls",
	"Number of calls in the last minute that went to a ClusterIP in plaintext, although the caller and the Service's pods have mTLS.",
	[]string{"source_workload", "source_workload_namespace", "destination_service"}, nil)

// countPlaintextFallbacks returns [callstats.Row.PlaintextFallbacks]. r.mu must not be held.
func (r *Receiver) countPlaintextFallbacks(row *callstats.Row) (n uint64) {
	if row.Encrypted || row.Service == "" || row.Callee.Revision != "" {
		return 0
	}
	for _, o := range row.Outcomes {
		if o.ReasonCode == "" && !o.IsFailure() { // the agent's own responses have no reason either
			n += o.Minute
		}
	}
	if n == 0 || !r.owners.behind(row.Service).usesTLS() || !r.callsWithTLS(row.Caller) {
		return 0
	}
	return n
}

// callsWithTLS reports whether a workload has pods on this node, which all have mTLS.
func (r *Receiver) callsWithTLS(workload callstats.Party) (found bool) {
	for _, pod := range r.o.Store.OnNode(r.o.Node) {
		if pod.Namespace == workload.Namespace && partyOf(pod.Workload, pod.OwnerName).Stable().Workload == workload.Workload {
			if pod.TLS == nodecache.TLSDisabled {
				return false
			}
			found = true
		}
	}
	return found
}

func (r *Receiver) collectPlaintextFallbacks(ch chan<- prometheus.Metric) {
	sums := map[[3]string]uint64{}
	for _, row := range r.rowsWithoutPod(time.Now()) {
		if n := r.countPlaintextFallbacks(&row); n > 0 {
			sums[[3]string{bareName(row.Caller.Workload), row.Caller.Namespace, row.Service}] += n
		}
	}
	for labels, n := range sums {
		ch <- prometheus.MustNewConstMetric(descPlaintextFallbacks, prometheus.GaugeValue, float64(n), labels[:]...)
	}
}

// rowsWithoutPod returns the calls that were not sent to a pod IP.
func (r *Receiver) rowsWithoutPod(now time.Time) (rows []callstats.Row) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state == nil {
		return nil
	}
	for _, row := range r.state.rows {
		if row.callee.Revision == "" {
			rows = append(rows, row.describe(now))
		}
	}
	return rows
}
