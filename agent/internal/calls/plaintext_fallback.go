package calls

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// A permissive sidecar that cannot reach the servers' sidecars calls the ClusterIP in plaintext. These calls succeed, so
// no failure reveals that they skip mTLS, authorization and load balancing.

var descPlaintextFallbacks = prometheus.NewDesc("fingerpost_plaintext_fallback_calls",
	"Number of calls in the last minute that went to a ClusterIP in plaintext, although the caller and the Service's pods have mTLS.",
	[]string{"source_workload", "source_workload_namespace", "destination_service"}, nil)

func (r *Receiver) collectPlaintextFallbacks(ch chan<- prometheus.Metric) {
	sums := map[[3]string]uint64{}
	for _, row := range r.rowsWithoutPod(time.Now()) {
		if n := r.resolver.CountPlaintextFallbacks(&row); n > 0 {
			sums[[3]string{totals.BareName(row.Caller.Workload), row.Caller.Namespace, row.Service}] += n
		}
	}
	for labels, n := range sums {
		ch <- prometheus.MustNewConstMetric(descPlaintextFallbacks, prometheus.GaugeValue, float64(n), labels[:]...)
	}
}

// rowsWithoutPod returns the calls that were not sent to a known pod.
func (r *Receiver) rowsWithoutPod(now time.Time) (rows []callstats.Row) {
	r.withLedger(func(l *ledger.Ledger) {
		rows = l.Totals.DescribeRows(now, func(key totals.RowKey) bool { return key.Callee.Revision == "" })
	})
	return rows
}

var descFallbacks = prometheus.NewDesc("fingerpost_sidecar_fallbacks_total",
	"Number of calls and connections that this node's sidecars sent to a ClusterIP because the agent was unavailable.",
	[]string{"kind"}, nil)

// Fallbacks returns the fallbacks of a pod ("namespace/name") that no earlier agent has counted.
func (r *Receiver) Fallbacks(pod string) (sum callstats.Fallbacks) {
	r.withLedger(func(l *ledger.Ledger) { sum = l.FallbacksOf(pod) })
	return sum
}

func (r *Receiver) collectFallbacks(ch chan<- prometheus.Metric) {
	var sum callstats.Fallbacks
	r.withLedger(func(l *ledger.Ledger) { sum = l.Fallbacks })
	ch <- prometheus.MustNewConstMetric(descFallbacks, prometheus.CounterValue, float64(sum.Calls), "call")
	ch <- prometheus.MustNewConstMetric(descFallbacks, prometheus.CounterValue, float64(sum.Connections), "connection")
}
