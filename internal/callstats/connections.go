package callstats

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
)

// Statistics of the connections that a sidecar tunnels or passes through.
//
// An access logger counts how connections start. It sees only a connection's cumulative bytes, so traffic comes from
// the statistics that Envoy keeps for each cluster. These are current even if a connection stays open for weeks, but do
// not distinguish the cluster's endpoints.
const (
	// StatConnections counts opened and failed connections. Its [TagCall] tag is a [ConnectionTag]. It has its own scope
	// with a limit of [MaxConnectionSeries], so that connections cannot crowd out calls.
	StatConnections     = StatScope + ".connections.total"
	MaxConnectionSeries = 2000

	StatOpen     = "upstream_rq_active" // a gauge; Envoy counts a connection as one request
	StatSent     = "upstream_cx_tx_bytes_total"
	StatReceived = "upstream_cx_rx_bytes_total"
	// StatClosedLast counts the connections that the caller's sidecar closed after the server, or after a reset by the
	// client.
	StatClosedLast = "upstream_cx_destroy_local"
)

// Unanswered starts the [ConnectionTag.Endpoint] of a raw tunnel that was counted as opened, and soon ended without a
// byte from the server. It is followed by how the client closed it, such as Normal or RemoteReset.
const Unanswered = "unanswered:"

// ConnectionTag is the tag of [StatConnections].
type ConnectionTag struct {
	Flags    string // Envoy's response flags; empty if the connection was opened
	Cluster  string
	Endpoint string // ip:port; empty for tunnels, which can have many endpoints, unless [Unanswered]
	Failure  string // Envoy's transport failure reason
}

// String joins the fields with "|". The failure is last, because it can contain that character.
func (t ConnectionTag) String() string {
	return strings.Join([]string{t.Flags, t.Cluster, t.Endpoint, t.Failure}, "|")
}

// ParseConnectionTag is the inverse of [ConnectionTag.String].
func ParseConnectionTag(text string) (t ConnectionTag) {
	parseTag(text, &t.Flags, &t.Cluster, &t.Endpoint, &t.Failure)
	return t
}

// parseTag splits a tag into fields. Envoy writes "-" for missing values.
func parseTag(text string, fields ...*string) {
	for i, value := range strings.SplitN(text, "|", len(fields)) {
		if value != "-" {
			*fields[i] = value
		}
	}
}

// Reasons why a connection failed: the keys of [ConnectionCounts.Failed].
const (
	ConnectionDenied      = "denied"      // by the server's sidecar
	ConnectionRefused     = "refused"     // the application does not listen on the port
	ConnectionNoEndpoint  = "no_endpoint" // the caller's sidecar had nowhere to connect to
	ConnectionUnreachable = "unreachable" // any other failure, such as a timeout or a failed TLS handshake
)

// The keys of [ConnectionCounts.Failed] for the failures that the kernel counts. It does not count the successful
// connections of the same row.
const (
	ConnectionNoReadyPod        = "no_ready_pod"       // the agent refused it
	ConnectionNoSidecar         = "no_sidecar"         // the sidecar of a strict caller was not listening
	ConnectionUnsupportedSocket = "unsupported_socket" // the socket of a strict caller cannot reach its sidecar
	ConnectionRejected          = "rejected"           // a direct connection got an RST
	ConnectionUnanswered        = "unanswered"         // a direct connection got no response, or an ICMP error
	ConnectionClosedEarly       = "closed_early"       // the server sent no byte in response to a handshake
	ConnectionNotTLS            = "not_tls"            // the server did not respond to TLS with TLS
	ConnectionNotHTTP2          = "not_http2"          // the server did not respond to HTTP/2 with HTTP/2
)

// Count is a cumulative count since [Report.Since], and its increase in the last minute.
type Count struct {
	Total  uint64 `json:"total"`
	Minute uint64 `json:"minute"`
}

func (c Count) plus(d Count) Count { return Count{c.Total + d.Total, c.Minute + d.Minute} }

// ConnectionKey identifies the connections of one workload to one destination.
type ConnectionKey struct {
	Caller Party `json:"caller"`
	// Callee has no revision. It is the zero value if the Service has no workload or several.
	Callee Party `json:"callee"`
	// Service is the Kubernetes Service whose ClusterIP was dialed, such as shop/db. It is empty for a pod IP.
	Service string `json:"service,omitempty"`
	// Port is the dialed port. It is 0 if the destination is unknown, or beyond the series limit.
	Port uint16 `json:"port"`
	// Encrypted is set for connections that are tunneled over mTLS. The others are passed through unchanged.
	Encrypted bool `json:"encrypted,omitempty"`
}

// Compare orders keys by destination, and then by caller.
func (k *ConnectionKey) Compare(o *ConnectionKey) int {
	rank := map[bool]int{true: 1}
	return cmp.Or(
		cmp.Compare(k.Callee.String(), o.Callee.String()), cmp.Compare(k.Service, o.Service), cmp.Compare(k.Port, o.Port),
		cmp.Compare(k.Caller.String(), o.Caller.String()), cmp.Compare(rank[k.Encrypted], rank[o.Encrypted]),
	)
}

// ConnectionCounts counts connections and their traffic.
type ConnectionCounts struct {
	Open   uint64           `json:"open"` // as of the sidecars' last reports
	Opened Count            `json:"opened"`
	Failed map[string]Count `json:"failed,omitempty"` // by reason, such as [ConnectionDenied]
	// Sent is from the caller to the callee.
	Sent     Count `json:"sent_bytes"`
	Received Count `json:"received_bytes"`
	// Diagnosed is set if [Report.Problems] says that the connections are failing.
	Diagnosed bool `json:"diagnosed,omitempty"`
}

// AllFailed returns the number of failed connections, for any reason.
func (c *ConnectionCounts) AllFailed() (all Count) {
	for _, n := range c.Failed {
		all = all.plus(n)
	}
	return all
}

// IsActive reports whether a connection was open or attempted in the last minute.
func (c *ConnectionCounts) IsActive() bool {
	return c.Open+c.Opened.Minute+c.AllFailed().Minute+c.Sent.Minute+c.Received.Minute > 0
}

// ConnectionRow counts connections whose content the sidecar does not parse. Connections that carry calls through the
// sidecar's HTTP path are not included.
type ConnectionRow struct {
	ConnectionKey
	ConnectionCounts
}

// ConnectionSum is the aggregate of several rows. Rates cover the last minute.
type ConnectionSum struct {
	ConnectionRow
	OpenedPerSecond   float64 `json:"opened_per_second"`
	SentPerSecond     float64 `json:"sent_bytes_per_second"`
	ReceivedPerSecond float64 `json:"received_bytes_per_second"`
}

// add adds a row from a report that covers the given number of seconds.
func (s *ConnectionSum) add(r *ConnectionRow, seconds float64) {
	s.Open += r.Open
	s.Diagnosed = s.Diagnosed || r.Diagnosed
	s.Opened, s.Sent, s.Received = s.Opened.plus(r.Opened), s.Sent.plus(r.Sent), s.Received.plus(r.Received)
	for reason, n := range r.Failed {
		s.Failed[reason] = s.Failed[reason].plus(n)
	}
	s.OpenedPerSecond += float64(r.Opened.Minute) / seconds
	s.SentPerSecond += float64(r.Sent.Minute) / seconds
	s.ReceivedPerSecond += float64(r.Received.Minute) / seconds
}

// SumConnections sums the connections of all reports, sorted by key.
func SumConnections(reports []Report) []ConnectionSum {
	var sums []ConnectionSum
	index := map[ConnectionKey]int{}
	for i := range reports {
		for j := range reports[i].Connections {
			r := &reports[i].Connections[j]
			if _, known := index[r.ConnectionKey]; !known {
				index[r.ConnectionKey] = len(sums)
				empty := ConnectionRow{r.ConnectionKey, ConnectionCounts{Failed: map[string]Count{}}}
				sums = append(sums, ConnectionSum{ConnectionRow: empty})
			}
			sums[index[r.ConnectionKey]].add(r, float64(cmp.Or(reports[i].MinuteSeconds, minuteSeconds)))
		}
	}
	slices.SortFunc(sums, func(a, b ConnectionSum) int { return a.Compare(&b.ConnectionKey) })
	return sums
}

// DescribeFailures summarizes the last minute's failed connections, most frequent first, as in "5 denied, 1 refused".
// It returns "" if there were none.
func (s *ConnectionSum) DescribeFailures() string {
	reasons := slices.Sorted(maps.Keys(s.Failed))
	slices.SortStableFunc(reasons, func(a, b string) int { return cmp.Compare(s.Failed[b].Minute, s.Failed[a].Minute) })
	var parts []string
	for _, reason := range reasons {
		if n := s.Failed[reason].Minute; n > 0 {
			parts = append(parts, fmt.Sprint(n, " ", strings.ReplaceAll(reason, "_", " ")))
		}
	}
	return strings.Join(parts, ", ")
}

// FormatBytes formats a number of bytes with three significant digits, such as 12.5kB.
func FormatBytes(n float64) string {
	if n == 0 {
		return "0"
	}
	units := []string{"B", "kB", "MB", "GB", "TB"}
	for n = math.Ceil(n); n >= 999.5 && len(units) > 1; units = units[1:] {
		n /= 1000
	}
	return fmt.Sprintf("%.3g%s", n, units[0])
}
