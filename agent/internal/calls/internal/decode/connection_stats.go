package decode

import (
	"net/netip"
	"slices"
	"strings"

	dto "github.com/prometheus/client_model/go"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// TCPCluster identifies a sidecar's cluster for tunneled or passed-through connections.
type TCPCluster struct {
	Number   netip.Addr // the redirect address of the destination
	IsTunnel bool
}

// ConnectionStat is a counter or gauge of a TCPCluster, as received from a sidecar.
type ConnectionStat struct {
	Cluster TCPCluster
	Measure string // a measure below, or a failure such as callstats.ConnectionDenied
	ID      uint64
	Total   uint64
	// IsFallback is set if the connections went to their original destination instead of the cluster.
	IsFallback bool
	// IsRaw distinguishes the two clusters that a sidecar can have for the tunnels to one destination.
	IsRaw bool
}

// Measures of connections, in addition to the reasons for failures. They are keys in the state file.
const (
	MeasureOpened   = "opened"
	MeasureSent     = "sent"
	MeasureReceived = "received"
	MeasureOpen     = "open" // a gauge
	// MeasureHops counts the connections that turned out not to be HTTP and entered the sidecar's own tunnel listener,
	// which counts them as opened or failed.
	MeasureHops = "hops"
)

// clusterMeasures maps the names of Envoy's cluster statistics to measures.
var clusterMeasures = map[string]string{
	"cluster." + callstats.StatOpen:       MeasureOpen,
	"cluster." + callstats.StatSent:       MeasureSent,
	"cluster." + callstats.StatReceived:   MeasureReceived,
	"cluster." + callstats.StatClosedLast: MeasureClosedLast,
}

// IsTraffic reports whether a measure is of open connections or bytes.
func IsTraffic(measure string) bool {
	return measure == MeasureOpen || measure == MeasureSent || measure == MeasureReceived
}

// ParseConnectionStat parses a metric. It returns false if the metric is invalid, zero, or not about connections.
func ParseConnectionStat(name string, m *dto.Metric) (s ConnectionStat, ok bool) {
	s.Measure = clusterMeasures[name]
	if s.Measure == "" && name != callstats.StatConnections {
		return s, false
	}
	key := "envoy.cluster_name"
	if s.Measure == "" {
		key = callstats.TagCall
	}
	i := slices.IndexFunc(m.GetLabel(), func(l *dto.LabelPair) bool { return l.GetName() == key })
	if i < 0 || len(m.GetLabel()[i].GetValue()) > MaxTag {
		return s, false
	}
	label := m.GetLabel()[i].GetValue()
	tag := callstats.ConnectionTag{Cluster: label}
	if s.Measure == "" {
		tag = callstats.ParseConnectionTag(label)
	}
	s.Cluster.Number, s.Cluster.IsTunnel, ok = resources.ParseTCPCluster(tag.Cluster)
	s.IsRaw = strings.HasSuffix(tag.Cluster, clustername.RawSuffix)
	if s.Measure == "" {
		s.Measure = resultOf(&tag, s.Cluster.IsTunnel)
		s.IsFallback = isOriginalAddress(tag.Endpoint)
	}
	if s.Measure == "" || s.Measure == MeasureClosedLast && !s.IsRaw {
		return s, false
	}
	total := m.GetCounter().GetValue()
	if s.Measure == MeasureOpen {
		total = m.GetGauge().GetValue()
	}
	s.ID, s.Total = Hash(name, label), uint64(total)
	return s, ok && total >= 1 && total < maxCount // also rejects NaN
}

// resultOf returns the measure for the connections with a tag, or "" if they do not count.
func resultOf(t *callstats.ConnectionTag, isTunnel bool) string {
	endpoint, _ := netip.ParseAddrPort(t.Endpoint)
	status, hasStatus := strings.CutPrefix(t.Failure, "tunnel_response:")
	switch {
	case strings.HasPrefix(t.Endpoint, callstats.Unanswered):
		return unansweredResult(t)
	case t.Flags == "" && endpoint.Addr().IsLoopback() && endpoint.Port() == redirection.TunnelPort:
		return MeasureHops
	case t.Flags == "":
		return MeasureOpened
	case status == "503", !isTunnel && strings.HasSuffix(t.Failure, "Connection_refused"):
		return callstats.ConnectionRefused
	case hasStatus && strings.HasPrefix(status, "4"):
		return callstats.ConnectionDenied
	case slices.Contains([]string{"NC", "NR", "UH"}, t.Flags):
		return callstats.ConnectionNoEndpoint
	}
	return callstats.ConnectionUnreachable
}

// A raw tunnel has no status: the server's sidecar rejects it by closing it after the handshake. A health check or a
// one-way protocol also gets no response, but there the client closes first. Envoy's access log does not tell who closed
// first, so the agent compares it with a cluster statistic.

// The measures that the ledger replaces with a failure.
const (
	MeasureUnanswered = "unanswered"  // closed without a byte from the server
	MeasureReset      = "reset"       // reset by the server before its first byte
	MeasureClosedLast = "closed_last" // see [callstats.StatClosedLast]
)

// unansweredResult is [resultOf] for a tag with [callstats.Unanswered].
func unansweredResult(t *callstats.ConnectionTag) string {
	switch {
	case strings.Contains(t.Flags, "URX"), strings.HasSuffix(t.Endpoint, "RemoteReset"):
		return "" // already counted as failed, or reset by the client
	case strings.Contains(t.Failure, "ALERT"): // in TLS 1.3, the server verifies the caller after the caller's handshake
		return callstats.ConnectionUnreachable
	case t.Flags != "":
		return MeasureReset
	}
	return MeasureUnanswered
}

// isOriginalAddress reports whether an endpoint stands for the original destination of a redirect address.
func isOriginalAddress(endpoint string) bool {
	addr, err := netip.ParseAddrPort(endpoint)
	return err == nil && addr.Port() == redirection.OriginalPort
}
