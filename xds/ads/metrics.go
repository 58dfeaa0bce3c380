package ads

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/fingerpost/fingerpost/xds"
)

type metrics struct {
	ready                       prometheus.Gauge
	streams                     *prometheus.GaugeVec // by API
	responses, resources        [xds.TypeCount]prometheus.Counter
	nacks, rejected             *prometheus.CounterVec
	held, disconnected          prometheus.Counter
	callers                     *prometheus.CounterVec // by method
	mismatches, unauthenticated prometheus.Counter
}

// newMetrics registers the metrics unless reg is nil. The function withheld counts the
// resources of a type that are withheld from clients, and slow the streams with a [Client.State].
func newMetrics(reg prometheus.Registerer, withheld func(xds.Type) int, slow func() int) *metrics {
	factory := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return factory.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	var types []string
	for t := range xds.Type(xds.TypeCount) {
		types = append(types, t.String())
		factory.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "fingerpost_ads_withheld_resources", ConstLabels: prometheus.Labels{"type": t.String()},
			Help: "Resources that are withheld from a client that refused them, summed over clients.",
		}, func() float64 { return float64(withheld(t)) })
	}
	factory.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fingerpost_ads_slow_streams", Help: "Streams whose client does not read or does not acknowledge.",
	}, func() float64 { return float64(slow()) })
	counters := func(label string, values []string, name, help string) *prometheus.CounterVec {
		c := factory.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{label})
		for _, v := range values {
			c.WithLabelValues(v)
		}
		return c
	}
	byType := func(name, help string) (all [xds.TypeCount]prometheus.Counter) {
		c := counters("type", types, name, help)
		for t := range all {
			all[t] = c.WithLabelValues(types[t])
		}
		return all
	}
	m := &metrics{
		ready:     factory.NewGauge(prometheus.GaugeOpts{Name: "fingerpost_ads_gate_open", Help: "1 once clients are answered."}),
		streams:   factory.NewGaugeVec(prometheus.GaugeOpts{Name: "fingerpost_ads_streams", Help: "Open ADS streams by API (delta or sotw)."}, []string{"api"}),
		responses: byType("fingerpost_ads_responses_total", "Responses sent, by resource type."),
		resources: byType("fingerpost_ads_resources_total", "Resource bodies sent, by resource type."),
		nacks:     counters("type", types, "fingerpost_ads_nacks_total", "Responses that clients refused, by resource type."),
		rejected:  counters("type", types, "fingerpost_ads_nacked_resources_total", "Resources that refused responses newly carried, by resource type."),
		held:      counter("fingerpost_ads_held_streams_total", "Streams closed because an answer was withheld for too long."),
		disconnected: counter("fingerpost_ads_disconnected_total",
			"Connections closed because all clients together used too much, and this one the most."),
		callers: counters("method", []string{"netns", "pidfd", MethodToken, "none"}, "fingerpost_ads_callers_total",
			"Streams of clients, by how their pod was authenticated (netns, pidfd, token or none)."),
		mismatches:      counter("fingerpost_ads_identity_mismatches_total", "Streams whose node.id is not that of the authenticated pod."),
		unauthenticated: counter("fingerpost_ads_identity_refused_total", "Streams refused because their client was not authenticated."),
	}
	for _, api := range []string{"delta", "sotw"} {
		m.streams.WithLabelValues(api)
	}
	return m
}
