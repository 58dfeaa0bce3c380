package kernel

import (
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/internal/health"
)

var (
	descAvailable = prometheus.NewDesc("fingerpost_bpf_available", "Whether a kernel-dependent component is available (1) or not (0). The reason label explains a 0.", []string{"part", "reason"}, nil)

	descLocalPods    = prometheus.NewDesc("fingerpost_path_local_pods", "Number of local pods with their own network namespace and an IP address, by whether the host has a route to them.", []string{"wired"}, nil)
	descConnects     = prometheus.NewDesc("fingerpost_observed_connects_total", "Total non-loopback TCP connections opened by local pods, by outcome.", []string{"outcome"}, nil)
	descRetransmits  = prometheus.NewDesc("fingerpost_observed_retransmits_total", "Total TCP segments retransmitted on connections opened by local pods, including SYNs.", nil, nil)
	descRTT          = prometheus.NewDesc("fingerpost_observed_syn_rtt_seconds", "Round-trip time of SYNs that were acknowledged without retransmission.", nil, nil)
	descDestinations = prometheus.NewDesc("fingerpost_observed_destinations", "Number of destinations (IP address and port) with connection statistics.", nil, nil)

	descRedirected   = prometheus.NewDesc("fingerpost_redirect_connections_total", "Total connections from redirected pods to redirection destinations since the eBPF programs were attached, by outcome.", []string{"outcome"}, nil)
	descRedirectable = prometheus.NewDesc("fingerpost_redirect_destinations", "Number of redirection destinations, by whether they are redirected. Destinations that do not fit in the eBPF maps are not.", []string{"redirected"}, nil)
	descRedirectPods = prometheus.NewDesc("fingerpost_redirect_pods", "Number of pods whose connections are redirected.", nil, nil)

	descBypassing    = prometheus.NewDesc("fingerpost_bypassing_connections", "Number of open connections that bypass their pod's sidecar although their destination is proxied, by the reason that they are still open.", []string{"reason"}, nil)
	descBypassResets = prometheus.NewDesc("fingerpost_bypass_resets_total", "Total connections that were reset because they bypassed their pod's sidecar.", nil, nil)

	descStrictPods    = prometheus.NewDesc("fingerpost_strict_pods", "Number of local strict pods, by whether the kernel blocks plaintext traffic to them.", []string{"enforced"}, nil)
	descStrictDropped = prometheus.NewDesc("fingerpost_strict_dropped_packets_total", "Total plaintext packets dropped to and from strict pods.", []string{"direction"}, nil)

	descReset = prometheus.NewDesc("fingerpost_reset_connections_total", "Total TCP connections from local pods to unreachable nodes that were reset.", nil, nil)
)

// labelRedirectDisabled is the reason label of the strict component while redirection is disabled. Queries may match
// this value, so it does not follow the status message.
const labelRedirectDisabled = "it needs the part redirect, which is disabled (--redirect, --identity)"

// Metrics collects the metrics of all kernel components. A component that is off appears only in
// fingerpost_bpf_available and fingerpost_strict_pods.
type Metrics struct {
	Authenticator *Authenticator
	Paths         *Paths
	Redirection   *Redirection
	Resetter      *Resetter
	Strict        *Strict
	Bypasses      *BypassMonitor
}

// Describe implements [prometheus.Collector]. The collector is unchecked, because the set of metrics depends on the
// kernel.
func (Metrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements [prometheus.Collector].
func (m Metrics) Collect(ch chan<- prometheus.Metric) {
	states := m.Paths.o.Health
	strictReason := states.Get(health.Strict).OffMessage()
	if m.Redirection == nil {
		strictReason = labelRedirectDisabled
	}
	for part, offReason := range map[string]string{
		health.Identity: m.Authenticator.OffReason(),
		health.Path:     states.Get(health.Path).OffMessage(),
		health.Observe:  states.Get(health.Observe).OffMessage(),
		health.Redirect: m.Redirection.DisabledReason(),
		health.Reset:    states.Get(health.Reset).OffMessage(),
		health.Strict:   strictReason,
	} {
		available := 0.0
		if offReason == "" {
			available = 1
		}
		gauge(ch, descAvailable, available, part, offReason)
	}
	m.Paths.collect(ch)
	m.Strict.collect(ch)
	if m.Redirection != nil {
		m.Redirection.collect(ch)
	}
	if m.Bypasses != nil {
		m.Bypasses.collect(ch)
	}
	if !states.Get(health.Reset).IsOff() {
		counter(ch, descReset, m.Resetter.Connections())
	}
}

func gauge(ch chan<- prometheus.Metric, d *prometheus.Desc, v float64, labels ...string) {
	ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
}

func counter(ch chan<- prometheus.Metric, d *prometheus.Desc, n uint64, labels ...string) {
	ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...)
}

func (p *Paths) collect(ch chan<- prometheus.Metric) {
	if !p.o.Health.Get(health.Path).IsOff() {
		wired := map[bool]int{}
		for _, r := range p.o.Store.OnNode(p.o.Node) {
			if r.Addr.IsValid() && !r.HostNetwork {
				wired[p.PathTo(r.Addr, r.Node).Wired]++
			}
		}
		gauge(ch, descLocalPods, float64(wired[true]), "true")
		gauge(ch, descLocalPods, float64(wired[false]), "false")
	}
	o := p.observer.Load()
	if o == nil {
		return
	}
	t, err := o.Totals()
	if err != nil {
		return
	}
	for outcome, n := range map[string]uint64{"ok": t.OK, "refused": t.Refused, "timed_out": t.TimedOut, "unreachable": t.Unreachable, "given_up": t.GivenUp} {
		counter(ch, descConnects, n, outcome)
	}
	counter(ch, descRetransmits, t.Retransmits)
	buckets := map[float64]uint64{}
	for bound, n := range t.Buckets {
		buckets[bound.Seconds()] = n
	}
	ch <- prometheus.MustNewConstHistogram(descRTT, t.Samples, t.RTT.Seconds(), buckets)
	destinations := 0
	o.All(func(observe.Stat) { destinations++ })
	gauge(ch, descDestinations, float64(destinations))
}

func (r *Redirection) collect(ch chan<- prometheus.Metric) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.redirector == nil {
		return
	}
	gauge(ch, descRedirectable, float64(r.destinations.Redirected), "true")
	gauge(ch, descRedirectable, float64(r.destinations.Left), "false")
	gauge(ch, descRedirectPods, float64(len(r.pods)))
	counters, err := r.redirector.Counters()
	if err != nil {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(counters)) {
		counter(ch, descRedirected, counters[name], name)
	}
}

func (s *Strict) collect(ch chan<- prometheus.Metric) {
	pods := map[bool]int{}
	for _, r := range s.o.Store.LocalPods(func(r *kube.Record) bool {
		return isStrict(r) && r.Addr.IsValid()
	}) {
		pods[s.Enforces(&r.Pod) == nil]++
	}
	gauge(ch, descStrictPods, float64(pods[true]), "true")
	gauge(ch, descStrictPods, float64(pods[false]), "false")
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.filter == nil {
		return
	}
	if inbound, outbound, err := s.filter.Dropped(); err == nil {
		counter(ch, descStrictDropped, inbound, "inbound")
		counter(ch, descStrictDropped, outbound, "outbound")
	}
}
