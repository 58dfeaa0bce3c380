//go:build linux

package outages

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

var descFailing = prometheus.NewDesc("fingerpost_failing_callers",
	"Number of this node's pods whose connections or proxyless calls keep failing, by the code of the problem.",
	[]string{"code", "source_workload_namespace", "source_workload", "destination_service"}, nil)

// Describe implements [prometheus.Collector].
func (*Monitor) Describe(ch chan<- *prometheus.Desc) { ch <- descFailing }

// Collect implements [prometheus.Collector].
func (m *Monitor) Collect(ch chan<- prometheus.Metric) {
	pods := map[[4]string]map[string]bool{}
	for _, p := range m.result.Load().problems {
		if !p.NeedsAttention() {
			continue
		}
		subject := p.Subjects[0]
		_, workload, _ := strings.Cut(subject.Workload, "/")
		labels := [4]string{p.Code, subject.Namespace, workload, p.Service}
		if pods[labels] == nil {
			pods[labels] = map[string]bool{}
		}
		pods[labels][subject.Pod] = true
	}
	for labels, names := range pods {
		ch <- prometheus.MustNewConstMetric(descFailing, prometheus.GaugeValue, float64(len(names)), labels[:]...)
	}
}
