package ads

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/internal/served"
)

type metrics struct {
	ready                       prometheus.Gauge
	streams                     *prometheus.GaugeVec // by API
	responses, resources        [served.Types]prometheus.Counter
	nacks, rejected             *prometheus.CounterVec
	held, disconnected          prometheus.Counter
	callers                     *prometheus.CounterVec // by method
	mismatches, unauthenticated prometheus.Counter
}

// newMetrics creates the metrics and registers them unless reg is nil. withheld counts the withheld resources of a
// type, and slow counts the streams that have a [Client.State].
func newMetrics(reg prometheus.Registerer, withheld func(xds.Type) int, slow func() int) *metrics {
	factory := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return factory.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	var types []string
	for t := range xds.Types() {
		types = append(types, t.String())
		factory.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "fingerpost_ads_withheld_resources", ConstLabels: prometheus.Labels{"type": t.String()},
			Help: "Number of resources withheld from clients that rejected them, summed over all clients.",
		}, func() float64 { return float64(withheld(t)) })
	}
	factory.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fingerpost_ads_slow_streams", Help: "Number of streams whose client is not reading or not acknowledging responses.",
	}, func() float64 { return float64(slow()) })
	counters := func(label string, values []string, name, help string) *prometheus.CounterVec {
		c := factory.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{label})
		for _, v := range values {
			c.WithLabelValues(v)
		}
		return c
	}
	byType := func(name, help string) (all [served.Types]prometheus.Counter) {
		c := counters("type", types, name, help)
		for t := range all {
			all[t] = c.WithLabelValues(types[t])
		}
		return all
	}
	m := &metrics{
		ready:     factory.NewGauge(prometheus.GaugeOpts{Name: "fingerpost_ads_gate_open", Help: "Whether the xDS server is ready to respond to clients (1) or not (0)."}),
		streams:   factory.NewGaugeVec(prometheus.GaugeOpts{Name: "fingerpost_ads_streams", Help: "Number of open ADS streams, by API (delta or sotw)."}, []string{"api"}),
		responses: byType("fingerpost_ads_responses_total", "Total number of xDS responses sent, by resource type."),
		resources: byType("fingerpost_ads_resources_total", "Total number of xDS resources sent, by resource type."),
		nacks:     counters("type", types, "fingerpost_ads_nacks_total", "Total number of responses rejected by clients (NACKs), by resource type."),
		rejected:  counters("type", types, "fingerpost_ads_nacked_resources_total", "Total number of new or changed resources in rejected responses, by resource type."),
		held:      counter("fingerpost_ads_held_streams_total", "Total number of streams closed because the agent was not ready to respond in time."),
		disconnected: counter("fingerpost_ads_disconnected_total",
			"Total number of connections closed to shed the heaviest client after a server-wide limit was reached."),
		callers: counters("method", []string{"cgroup", "netns", "pidfd", MethodToken, "none"}, "fingerpost_ads_callers_total",
			"Total number of client streams, by authentication method (netns, pidfd, token or none)."),
		mismatches:      counter("fingerpost_ads_identity_mismatches_total", "Total number of streams whose node.id did not match the authenticated pod."),
		unauthenticated: counter("fingerpost_ads_identity_refused_total", "Total number of streams rejected because the client was not authenticated."),
	}
	for _, api := range []string{"delta", "sotw"} {
		m.streams.WithLabelValues(api)
	}
	return m
}
