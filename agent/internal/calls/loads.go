package calls

import (
	"cmp"
	"math"
	"time"

	lrs "github.com/envoyproxy/go-control-plane/envoy/service/load_stats/v3"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/loadtotals"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
)

var descProxyless = prometheus.NewDesc("fingerpost_proxyless_calls_total",
	"Number of call attempts that this node's proxyless gRPC clients reported. The result is ok, or not_ok for any other status.",
	append([]string{"result"}, partyLabels...), nil)

// addLoads counts a load report, passes it to the load balancer, and returns its number of entries. interval is what the
// client was asked for, or 0 for its first report. A report that was queued is only counted.
func (r *Receiver) addLoads(st *stream, m *lrs.LoadStatsRequest, interval time.Duration, wasQueued bool) (entries int) {
	if !r.mayBalance(st.caller) && len(m.GetClusterStats()) > 0 {
		r.updateCaller(st, time.Since(st.began) > identityTimeout)
	}
	var loads []balance.Load
	now, c := time.Now(), cmp.Or(st.caller, &attribution.Caller{}) // nil if its pod is not known yet
	for _, cluster := range m.GetClusterStats() {
		name, localities := cluster.GetClusterName(), cluster.GetUpstreamLocalityStats()
		room := balance.MaxLoads - entries
		if entries += 1 + len(localities); room <= 0 || len(name) > 2*decode.MaxText {
			continue
		}
		service, period := r.resolver.ExistingService(c.Namespace, name), cluster.GetLoadReportInterval().AsDuration()
		isCurrent := !wasQueued && interval > 0 && period < maxReportAge(interval) // rather than what piled up during an outage
		for _, l := range localities[:min(len(localities), room)] {
			load := balance.Load{
				Cluster:    name,
				Addr:       clustername.ParsePodLocality(l.GetLocality().GetSubZone()),
				End:        now,
				Interval:   interval,
				Started:    plausible(l.GetTotalIssuedRequests()),
				OK:         plausible(l.GetTotalSuccessfulRequests()),
				NotOK:      plausible(l.GetTotalErrorRequests()),
				InProgress: plausible(l.GetTotalRequestsInProgress()),

				IsRoundRobin: st.isRoundRobin,
			}
			if ended := load.OK + load.NotOK; ended > 0 || load.InProgress > 0 {
				key := loadtotals.Key{
					Caller:     c.Party.Stable(),
					Callee:     r.resolver.RevisionAt(load.Addr, service),
					Service:    service,
					IsFallback: service != "" && l.GetLocality().GetSubZone() == clustername.FallbackLocality,
				}
				calls := callstats.ProxylessCalls{Calls: float64(ended), NotOK: float64(load.NotOK)}
				r.loads.Add(key, calls, float64(load.InProgress), period, now)
				r.reportCallByName(name, key.Callee.Namespace)
			}
			if isCurrent {
				loads = append(loads, load)
			}
		}
	}
	r.reportServedLoads(loads)
	if len(loads) > 0 && r.mayBalance(c) {
		r.o.ObserveLoads(c.Pod, loads)
	}
	return entries
}

// LoadSummary describes the last minute's calls from a workload's proxyless clients to one destination.
type LoadSummary = loadtotals.Summary

// LoadSummaries returns a summary for each caller and destination with calls in the last minute.
func (r *Receiver) LoadSummaries() []LoadSummary { return r.loads.Summaries(time.Now()) }

// plausible returns 0 for a count that has wrapped around or is made up.
func plausible(n uint64) uint32 {
	if n > math.MaxInt32 {
		return 0
	}
	return uint32(n)
}

func (r *Receiver) collectLoads(ch chan<- prometheus.Metric) {
	series := map[totals.RowKey]callstats.ProxylessCalls{}
	for k, calls := range r.loads.All() {
		// The labels have no kinds, so two rows can share a series.
		k.Caller.Workload, k.Callee.Workload = "/"+totals.BareName(k.Caller.Workload), "/"+totals.BareName(k.Callee.Workload)
		var key totals.RowKey
		key.Caller, key.Callee, key.Service = k.Caller, k.Callee, k.Service
		calls.Add(series[key])
		series[key] = calls
	}
	for k, calls := range series {
		ch <- prometheus.MustNewConstMetric(descProxyless, prometheus.CounterValue, calls.Calls-calls.NotOK, labelsOf(k, "ok")...)
		ch <- prometheus.MustNewConstMetric(descProxyless, prometheus.CounterValue, calls.NotOK, labelsOf(k, "not_ok")...)
	}
}
