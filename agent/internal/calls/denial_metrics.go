package calls

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Values of the label "mode".
const modeEnforce, modeShadow = "enforce", "shadow"

// denialSeriesOf returns the namespace and the workload name that label the denials of a pod.
func denialSeriesOf(pod *nodecache.Pod) nodecache.Name {
	return nodecache.Name{Namespace: pod.Namespace, Name: totals.BareName(authz.WorkloadOf(pod))}
}

// countDenialsLocked counts the calls that a pod denied, or would have denied in shadow mode.
func (r *Receiver) countDenialsLocked(pod *nodecache.Pod, denied, shadow uint64, now time.Time) {
	series := denialSeriesOf(pod)
	r.denialSeries[series] = now
	r.metrics.refused.WithLabelValues(modeEnforce, series.Name, series.Namespace).Add(float64(denied))
	r.metrics.refused.WithLabelValues(modeShadow, series.Name, series.Namespace).Add(float64(shadow))
}

// countRateLimitedLocked counts the calls that a pod's rate limits rejected.
func (r *Receiver) countRateLimitedLocked(pod *nodecache.Pod, calls uint64, now time.Time) {
	series := denialSeriesOf(pod)
	r.denialSeries[series] = now
	r.metrics.limited.WithLabelValues(series.Name, series.Namespace).Add(float64(calls))
}

// removeDenialSeries removes the series of workloads without pods on this node. Every Job and bare pod has its own. They
// stay for goneAfter, so that Prometheus can scrape the final values.
func (r *Receiver) removeDenialSeries(now time.Time) {
	hasPods := map[nodecache.Name]bool{}
	for _, pod := range r.o.Store.OnNode(r.o.Node) {
		hasPods[denialSeriesOf(&pod.Pod)] = true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for series, updated := range r.denialSeries {
		if !hasPods[series] && now.Sub(updated) > ledger.GoneAfter {
			delete(r.denialSeries, series)
			r.metrics.refused.DeleteLabelValues(modeEnforce, series.Name, series.Namespace)
			r.metrics.refused.DeleteLabelValues(modeShadow, series.Name, series.Namespace)
			r.metrics.limited.DeleteLabelValues(series.Name, series.Namespace)
		}
	}
}
