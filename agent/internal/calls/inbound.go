package calls

import (
	"fmt"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/fingerpost/fingerpost/agent/internal/calls/inbound"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/authzreport"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// tlsMetrics count the events that sidecars with mTLS have reported since this agent started.
type tlsMetrics struct{ refused, limited, handshakes *prometheus.CounterVec }

func newTLSMetrics(registerer prometheus.Registerer) tlsMetrics {
	m := tlsMetrics{
		refused: promauto.With(registerer).NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_authorization_refused_total", Help: "Number of calls to pods on this node that AuthorizationPolicies denied, or would have denied in shadow mode.",
		}, []string{"mode", "destination_workload", "destination_workload_namespace"}),
		limited: promauto.With(registerer).NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_rate_limited_calls_total",
			Help: "Number of calls to pods on this node that rate limits rejected.",
		}, []string{"destination_workload", "destination_workload_namespace"}),
		handshakes: promauto.With(registerer).NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_tls_handshake_failures_total", Help: "Number of failed mTLS handshakes between this node's sidecars and other pods.",
		}, []string{"direction", "reason"}),
	}
	for _, h := range inbound.Handshakes() {
		m.handshakes.WithLabelValues(h.Direction, h.Reason) // export 0, so that the first failure shows as an increase
	}
	return m
}

// addInboundLocked counts the received calls and failed handshakes in a flush. owner is the owner of the sidecar's pod,
// and may be nil.
func (r *Receiver) addInboundLocked(c *attribution.Caller, owner *nodecache.Owner, u *ledger.Update) {
	if !c.Authenticated || c.TLSPod == nil {
		return // the totals are counted once the sidecar is authenticated
	}
	server := inbound.Server{Namespace: c.Namespace, Workload: authz.WorkloadOf(c.TLSPod)}
	counters := r.ledger.AddInbound(u, server, func(service, method string) bool { return attribution.HasMethod(owner, service, method) })
	var refused, shadow, limited uint64
	for i := range counters {
		counter := &counters[i]
		if h := counter.Handshake; h.Reason != "" {
			r.metrics.handshakes.WithLabelValues(h.Direction, h.Reason).Add(float64(counter.Added))
		}
		n, inShadow := counter.Refusals()
		refused, shadow = refused+n, shadow+inShadow
		limited += counter.RateLimited()
	}
	if rules, _ := r.o.Store.Policies().For(c.TLSPod); len(rules) > 0 || refused+shadow > 0 {
		r.countDenialsLocked(c.TLSPod, refused, shadow, u.At)
	}
	if len(c.TLSPod.RateLimits) > 0 || limited > 0 {
		r.countRateLimitedLocked(c.TLSPod, limited, u.At)
	}
}

// HandshakeFailures returns each authenticated sidecar's failed TLS handshakes since it started, by the pod's
// NAMESPACE/NAME. Pods without failures are omitted.
func (r *Receiver) HandshakeFailures() map[string]map[inbound.Handshake]uint64 {
	var failures map[string]map[inbound.Handshake]uint64
	r.withLedger(func(l *ledger.Ledger) { failures = l.HandshakeFailures() })
	return failures
}

// Inbound returns the response of the InboundCalls endpoint, covering today and the given number of previous days.
// history is the namespace's call history.
func (r *Receiver) Inbound(namespace string, days int, history []callstats.Use) (*authz.Report, error) {
	set := r.o.Store.Policies()
	if !set.IsKnown() {
		return nil, fmt.Errorf("the agent on node %s has not synced AuthorizationPolicies: see fingerpost status", r.o.Node)
	}
	report := &authz.Report{Namespace: namespace, Policies: []authz.PolicyView{}, Unanswered: []string{}, Wildcards: true}
	o := authzreport.Observed{Days: days, History: history}
	ok := r.withLedger(func(l *ledger.Ledger) {
		l.Inbound.AddTo(report, days, time.Now())
		o.Sent, o.Reporting = l.Totals.SentTraffic(), l.ReportingPods(namespace)
	})
	if !ok {
		return nil, fmt.Errorf("the agent on node %s is starting or being replaced: try again", r.o.Node)
	}
	r.authz.Complete(report, set.InNamespace(namespace), o)
	return report, nil
}

// TunneledGRPC returns the workloads whose pods on this node accepted tunnels to a gRPC port, today or in the given
// number of previous days. No sidecar saw the methods that were called. An empty namespace selects all.
func (r *Receiver) TunneledGRPC(namespace string, days int) (workloads []callstats.Party) {
	var tunneled map[inbound.Server][]uint16
	r.withLedger(func(l *ledger.Ledger) { tunneled = l.Inbound.TunneledPorts(days, time.Now()) })
	return r.authz.ServingGRPC(namespace, tunneled)
}

// addOpenTunnels passes the entries of an authenticated sidecar's tunnel log to Options.OpenTunnels. Entries that arrive
// before the authentication are dropped, because the sidecar repeats them.
func (r *Receiver) addOpenTunnels(st *stream, entries []*accesslog.HTTPAccessLogEntry) {
	r.updateCaller(st, false)
	if c := st.caller; c != nil && c.Authenticated && c.TLSPod != nil && r.o.OpenTunnels != nil {
		r.o.OpenTunnels(c.TLSPod.UID, entries)
	}
}
