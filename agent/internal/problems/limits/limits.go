// Package limits shows the state of an agent's limits as a gauge and as problems, and saves its verdicts for the next
// agent. Package budget defines the limits.
package limits

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// notableRatio is the usage above which a namespace has a series even if another one uses more.
const notableRatio = 0.5

// Monitor lists the functions with which components report their limits. They must be safe for concurrent use.
type Monitor []func() budget.Report

func (m Monitor) report() (all budget.Report) {
	for _, report := range m {
		all.Add(report())
	}
	return all
}

// Problems returns the objects that do not fit.
func (m Monitor) Problems() []diagnosis.Problem { return diagnosis.OfLimits(m.report()) }

var descUsage = prometheus.NewDesc("fingerpost_limit_usage_ratio",
	"Share of a limit that a namespace needs, for the namespace that needs most and for all that need more than half.",
	[]string{"limit", "limited_namespace"}, nil)

// Describe implements [prometheus.Collector].
func (Monitor) Describe(ch chan<- *prometheus.Desc) { ch <- descUsage }

// Collect implements [prometheus.Collector].
func (m Monitor) Collect(ch chan<- prometheus.Metric) {
	ratios := map[*budget.Limit]map[string]float64{}
	for _, l := range budget.Limits {
		ratios[l] = map[string]float64{}
	}
	for _, u := range m.report().Usage { // a namespace can have several accounts
		ratios[u.Limit][u.Namespace] = max(ratios[u.Limit][u.Namespace], u.Ratio())
	}
	for l, byNamespace := range ratios {
		fullest := ""
		for namespace, ratio := range byNamespace {
			if ratio > byNamespace[fullest] || ratio == byNamespace[fullest] && namespace < fullest {
				fullest = namespace
			}
		}
		ch <- prometheus.MustNewConstMetric(descUsage, prometheus.GaugeValue, byNamespace[fullest], l.Name, fullest)
		for namespace, ratio := range byNamespace {
			if ratio > notableRatio && namespace != fullest {
				ch <- prometheus.MustNewConstMetric(descUsage, prometheus.GaugeValue, ratio, l.Name, namespace)
			}
		}
	}
}
