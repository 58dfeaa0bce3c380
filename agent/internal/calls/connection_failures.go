package calls

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	dto "github.com/prometheus/client_model/go"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/ejection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// connectionFailures is what one stream has reported for [Options.ConnectionFailed].
type connectionFailures struct {
	totals   map[uint64]float64 // as of the last flush, by the hash of the statistic and its cluster
	level    ejection.Level     // of the last notification
	notified time.Time
}

// addLoggedFailures handles the entries of [ejection.LogName].
func (r *Receiver) addLoggedFailures(st *stream, calls []*decode.Call) {
	for _, call := range calls {
		switch {
		case !r.hasPodsToEject(st, call.Cluster):
		case !call.LostConnection:
			r.notifyFailure(st, ejection.Unreachable)
		case call.IsHTTP2: // HTTP/1.1 has no other way to reset a request
			r.notifyFailure(st, ejection.Failed)
		}
	}
}

// addFutileWaits finds the calls that ended while their only attempt waited for a connection, as to a pod whose packets
// are dropped. A caller's deadline often precedes the connect timeout.
func (r *Receiver) addFutileWaits(st *stream, calls []*decode.Call) {
	const slowConnect = 50 * time.Millisecond
	for _, call := range calls {
		isUnsent := call.Attempts == 1 && !call.WasConnected && !call.WasSent
		if isUnsent && call.Duration >= slowConnect && r.hasPodsToEject(st, call.Cluster) {
			r.notifyFailure(st, ejection.Failed)
		}
	}
}

// addCountedFailures finds the connection failures that retries have hidden.
func (r *Receiver) addCountedFailures(st *stream, families []*dto.MetricFamily) {
	totals := map[uint64]float64{}
	for _, family := range families {
		name := family.GetName()
		if name != "cluster.upstream_cx_connect_fail" && name != "cluster.http2.keepalive_timeout" {
			continue
		}
		for _, m := range family.GetMetric()[:min(len(family.GetMetric()), decode.MaxCounters-len(totals))] {
			i := slices.IndexFunc(m.GetLabel(), func(l *dto.LabelPair) bool { return l.GetName() == "envoy.cluster_name" })
			if i < 0 {
				continue
			}
			cluster := m.GetLabel()[i].GetValue()
			id := decode.Hash(name, cluster)
			if totals[id] = m.GetCounter().GetValue(); totals[id] != st.failures.totals[id] && r.hasPodsToEject(st, cluster) {
				r.notifyFailure(st, ejection.Failed)
			}
		}
	}
	st.failures.totals = totals
}

// hasPodsToEject reports whether the failures of a cluster matter. They are expected at the ClusterIP of a Service
// without endpoints. The clusters for the agent and for the pod's own application have no slash.
func (r *Receiver) hasPodsToEject(st *stream, cluster string) bool {
	if _, _, isTCP := resources.ParseTCPCluster(cluster); isTCP || !strings.Contains(cluster, "/") || len(cluster) > decode.MaxTag {
		return false
	}
	namespace, _, _ := strings.Cut(st.nodeID, "/")
	service := r.resolver.CalledService(namespace, strings.ReplaceAll(cluster, "_", ".")) // statistics have no dots
	return service == "" || !r.resolver.Behind(service).Unready
}

// notifyFailure repeats a level at most once per second.
func (r *Receiver) notifyFailure(st *stream, level ejection.Level) {
	if f := &st.failures; r.o.ConnectionFailed != nil && (level > f.level || time.Since(f.notified) > time.Second) {
		f.level, f.notified = level, time.Now()
		r.o.ConnectionFailed(st.ctx, st.nodeID, level)
	}
}

// CallerOf returns the caller that a pod's calls and connections are counted under.
func CallerOf(pod *nodecache.Pod) callstats.Party {
	return attribution.PartyOf(pod.Workload, pod.OwnerName).Stable()
}

// ConnectionKey returns the key of a pod's unencrypted connections to an address.
func (r *Receiver) ConnectionKey(from *nodecache.Pod, to netip.AddrPort) callstats.ConnectionKey {
	return r.resolver.ResolveConnection(CallerOf(from), to)
}

// CountFailedConnections counts connections that the kernel has just seen fail. reason is a key of
// [callstats.ConnectionCounts.Failed].
func (r *Receiver) CountFailedConnections(key callstats.ConnectionKey, reason string, n uint64) {
	r.withLedger(func(l *ledger.Ledger) { l.CountFailedConnections(key, reason, n, time.Now()) })
}
