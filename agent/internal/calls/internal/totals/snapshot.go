package totals

import (
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Snapshot is a copy of the totals of calls, by Prometheus series.
type Snapshot struct {
	Calls      map[SeriesKey]uint64
	Histograms map[HistogramKey]callstats.Latency
	Series     int // the number that counts toward the limit
}

// Snapshot returns the current totals.
func (t *Table) Snapshot() *Snapshot {
	calls, histograms := map[SeriesKey]uint64{}, map[HistogramKey]callstats.Latency{}
	for _, row := range t.rows {
		for _, o := range row.outcomes {
			n := o.total
			if o.noEndpoint != nil {
				calls[counterOf(row.RowKey, decode.Outcome{Status: o.Status, Flags: flagNoEndpoint})] += o.noEndpoint.total
				n -= o.noEndpoint.total
			}
			if n > 0 || o.noEndpoint == nil {
				calls[counterOf(row.RowKey, o.Outcome)] += n
			}
		}
		for of, l := range row.durations {
			key := HistogramKey{seriesOf(row.RowKey, decode.Outcome{Status: of.status}), of.isStream}
			sum := histograms[key]
			sum.Add(*l)
			histograms[key] = sum
		}
	}
	return &Snapshot{calls, histograms, t.series}
}

// SeriesKey identifies a Prometheus series. Rows that differ only in fields without a label share a series, because a
// duplicate series would fail the whole scrape.
type SeriesKey struct {
	RowKey
	decode.Outcome
}

// HistogramKey identifies a histogram of call durations, or of stream lifetimes.
type HistogramKey struct {
	SeriesKey
	IsStream bool
}

// seriesOf returns the series of a row's calls. Labels do not have the kind of a workload.
func seriesOf(row RowKey, how decode.Outcome) SeriesKey {
	row.Caller.Workload, row.Callee.Workload = "/"+BareName(row.Caller.Workload), "/"+BareName(row.Callee.Workload)
	return SeriesKey{row, how}
}

// counterOf is like seriesOf, for a counter. The counter of HTTP requests has no method, and a numeric status that is
// empty if there was no response.
func counterOf(row RowKey, how decode.Outcome) SeriesKey {
	if code, isHTTP := strings.CutPrefix(how.Status, "HTTP "); isHTTP {
		row.Method, how.Status = callstats.MethodHTTP, code
	} else if row.Method == callstats.MethodHTTP {
		how.Status = ""
	}
	return seriesOf(row, how)
}

// flagNoEndpoint is Envoy's response flag for "no healthy upstream". It labels all calls to a Service without ready
// endpoints, regardless of the error that Envoy got from the ClusterIP.
const flagNoEndpoint = "UH"

// BareName returns the name of a workload without its kind.
func BareName(workload string) string {
	_, name, _ := strings.Cut(workload, "/")
	return name
}
