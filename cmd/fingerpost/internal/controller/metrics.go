package controller

import (
	"log"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

var (
	descBuild   = prometheus.NewDesc("fingerpost_controller_build_info", "1, with the version of the controller.", []string{"version"}, nil)
	descExpires = prometheus.NewDesc("fingerpost_controller_ca_expiry_seconds", "When the CA in the Secret expires, in seconds since 1970; 0 without a CA.", nil, nil)
	descHealthy = prometheus.NewDesc("fingerpost_controller_ca_healthy", "1 if the last look at the Secret with the CA found no fault; else the log says which.", nil, nil)
	descCopies  = prometheus.NewDesc("fingerpost_controller_configmaps", "Namespaces, by whether their ConfigMap fingerpost-ca has the present CAs.", []string{"current"}, nil)
	descAwaited = prometheus.NewDesc("fingerpost_controller_ca_awaited_agents", "1 for each node whose agent must still confirm the new CA before it signs.", []string{"agent_node"}, nil)
)

type metrics struct {
	controller *Controller
	requests   *prometheus.CounterVec
	refusals   *prometheus.CounterVec
	healthy    atomic.Bool // the last look at the CA
}

func newMetrics(c *Controller) *metrics {
	m := &metrics{controller: c, requests: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fingerpost_controller_requests_total", Help: "Requests to the HTTPS server, by path and HTTP status.",
	}, []string{"path", "code"})}
	m.refusals = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fingerpost_controller_pod_certificate_refusals_total", Help: "Refused requests for the certificate of a pod, by reason.",
	}, []string{"reason"})
	for _, reason := range []string{reasonToken, reasonOtherPod, reasonOtherNode, reasonPodGone, reasonCSR} {
		m.refusals.WithLabelValues(reason)
	}
	c.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), m.requests, m.refusals, m)
	return m
}

func (m *metrics) setError(err error) { m.healthy.Store(err == nil) }

// Describe implements [prometheus.Collector].
func (*metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descBuild, descExpires, descHealthy, descCopies, descAwaited} {
		ch <- d
	}
}

// Collect implements [prometheus.Collector].
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	gauge(descBuild, 1, m.controller.options.Version)
	expires := 0.0
	if at := m.controller.authorities.Expires(); !at.IsZero() {
		expires = float64(at.Unix())
	}
	gauge(descExpires, expires)
	healthy := 0.0
	if m.healthy.Load() {
		healthy = 1
	}
	gauge(descHealthy, healthy)
	current, outdated := m.controller.publisher.Counts()
	gauge(descCopies, float64(current), "true")
	gauge(descCopies, float64(outdated), "false")
	for _, node := range m.controller.authorities.AwaitedNodes() {
		gauge(descAwaited, 1, node)
	}
}

// count counts the requests of a handler.
func (m *metrics) count(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		counted := &statusWriter{ResponseWriter: w, code: http.StatusOK}
		defer func() { m.requests.WithLabelValues(pathLabel(r.URL.Path), strconv.Itoa(counted.code)).Inc() }()
		h.ServeHTTP(counted, r)
	})
}

// pathLabel keeps the number of label values small.
func pathLabel(path string) string {
	switch path {
	case protocol.IdentifyPath, protocol.CertificatePath, protocol.PodCertificatePath, protocol.TrustPath, protocol.InjectPath:
		return path
	}
	if first, _, ok := strings.Cut(strings.TrimPrefix(path, "/"), "/"); ok && first == "apis" {
		return "/apis/"
	}
	return "other"
}

type statusWriter struct {
	http.ResponseWriter
	code int
}

// WriteHeader implements [http.ResponseWriter].
func (w *statusWriter) WriteHeader(code int) {
	w.code = code
	w.ResponseWriter.WriteHeader(code)
}

// Flush implements [http.Flusher].
func (w *statusWriter) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

// Unwrap lets [http.ResponseController] flush.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// newServerLog returns a log for failed handshakes and the like, which any pod can cause.
func newServerLog(l *slog.Logger) *log.Logger { return slog.NewLogLogger(l.Handler(), slog.LevelDebug) }
