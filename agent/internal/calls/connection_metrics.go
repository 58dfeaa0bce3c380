package calls

import (
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

var (
	connectionLabels = []string{
		"source_workload", "source_workload_namespace", "destination_workload", "destination_workload_namespace",
		"destination_service", "destination_port", "tls",
	}

	descOpened = prometheus.NewDesc("tcp_client_connections_opened_total",
		"Number of outgoing connections that this node's sidecars tunneled or passed through.", connectionLabels, nil)
	descFailed = prometheus.NewDesc("tcp_client_connections_failed_total",
		"Number of outgoing connections of this node's pods with sidecars that failed before a call could be parsed.",
		append([]string{"failure"}, connectionLabels...), nil)
	descOpen = prometheus.NewDesc("tcp_client_open_connections",
		"Number of tunneled or passed-through connections that are open in this node's sidecars.", connectionLabels, nil)
	descSent = prometheus.NewDesc("tcp_client_sent_bytes_total",
		"Bytes that clients on this node sent on tunneled or passed-through connections.", connectionLabels, nil)
	descReceived = prometheus.NewDesc("tcp_client_received_bytes_total",
		"Bytes that clients on this node received on tunneled or passed-through connections.", connectionLabels, nil)

	connectionDescs = []*prometheus.Desc{descOpened, descFailed, descOpen, descSent, descReceived}
)

func (r *Receiver) copyConnections(now time.Time) []callstats.ConnectionRow {
	var rows []callstats.ConnectionRow
	r.withLedger(func(l *ledger.Ledger) { rows = l.DescribeConnections(now) })
	return rows
}

// collectConnections sends the series of a row.
func collectConnections(ch chan<- prometheus.Metric, r *callstats.ConnectionRow) {
	port := ""
	if r.Port != 0 {
		port = strconv.Itoa(int(r.Port))
	}
	labels := []string{
		totals.BareName(r.Caller.Workload), r.Caller.Namespace, totals.BareName(r.Callee.Workload), r.Callee.Namespace,
		r.Service, port, strconv.FormatBool(r.Encrypted),
	}
	count := func(d *prometheus.Desc, n callstats.Count, first ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n.Total), slices.Concat(first, labels)...)
	}
	ch <- prometheus.MustNewConstMetric(descOpen, prometheus.GaugeValue, float64(r.Open), labels...)
	count(descOpened, r.Opened)
	count(descSent, r.Sent)
	count(descReceived, r.Received)
	for reason, n := range r.Failed {
		count(descFailed, n, reason)
	}
}

// withoutKinds merges the rows whose workloads differ only in their kind, such as a Deployment and a StatefulSet with
// the same name. Labels have no kind, and duplicate series would fail the scrape.
func withoutKinds(rows []callstats.ConnectionRow) []callstats.ConnectionSum {
	for i := range rows {
		for _, p := range []*callstats.Party{&rows[i].Caller, &rows[i].Callee} {
			p.Workload = "/" + totals.BareName(p.Workload)
		}
	}
	return callstats.SumConnections([]callstats.Report{{Connections: rows}})
}
