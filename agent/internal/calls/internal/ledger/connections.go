package ledger

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// activeCluster is a tcpCluster that had connections in a sidecar's last flush.
type activeCluster struct {
	key  callstats.ConnectionKey // as attributed, which outlasts the destination
	row  callstats.ConnectionKey // of the row that the connections are counted in
	open uint64
}

// unresolvedClusters returns the clusters in a flush whose destination must be looked up: those that have become active,
// and those with new connections, because another workload may have taken over the address.
func (sc *sidecar) unresolvedClusters(u *Update) map[decode.TCPCluster]callstats.ConnectionKey {
	clusters := map[decode.TCPCluster]callstats.ConnectionKey{}
	for i := range u.Connections {
		s := &u.Connections[i]
		c := sc.counters[s.ID]
		changed := c == nil || c.total != s.Total || c.flush != sc.flushes
		_, isActive := sc.clusters[s.Cluster]
		if changed && !decode.IsTraffic(s.Measure) || !isActive && (changed || s.Measure == decode.MeasureOpen) {
			clusters[s.Cluster] = callstats.ConnectionKey{}
		}
	}
	return clusters
}

// measures holds a cluster's open connections and the increases of its counters, by measure.
type measures map[string]uint64

// hasConnections reports whether connections are open or new.
func (m measures) hasConnections() bool {
	return m[decode.MeasureOpen]+m[decode.MeasureOpened]+m[decode.MeasureHops] > 0
}

// measureClusters records the connection statistics of a flush that addCalls has not applied yet.
func (l *Ledger) measureClusters(sc *sidecar, u *Update) map[decode.TCPCluster]measures {
	clusters, next := map[decode.TCPCluster]measures{}, sc.flushes+1
	hasRaw := map[decode.TCPCluster]bool{}
	for _, stat := range u.Connections {
		hasRaw[stat.Cluster] = hasRaw[stat.Cluster] || stat.IsRaw
	}
	for i := range u.Connections {
		stat := &u.Connections[i]
		n := stat.Total
		if stat.Measure != decode.MeasureOpen {
			n = sc.increase(u, stat.ID, stat.Total, 0, l.since)
		}
		c := l.track(sc, stat.ID)
		if c == nil || c.flush == next {
			continue // no room, or a duplicate
		}
		if c.total != stat.Total {
			l.changes++
		}
		c.total, c.flush, c.uptime = stat.Total, next, u.Uptime
		if n > 0 && stat.IsFallback {
			l.countFallbacks(sc, callstats.Fallbacks{Connections: n, Last: u.At})
		}
		// CONNECT tunnels also pass through the cluster for raw tunnels, if there is one.
		isRepeated := decode.IsTraffic(stat.Measure) && !stat.IsRaw && hasRaw[stat.Cluster]
		if n > 0 && !isRepeated {
			if clusters[stat.Cluster] == nil {
				clusters[stat.Cluster] = measures{}
			}
			clusters[stat.Cluster][stat.Measure] += n
		}
	}
	return clusters
}

// findHops returns the pass-through clusters whose traffic must not be counted, because their connections enter a
// tunnel. Such a connection can stay half-closed after its tunnel has ended, so an idle tunnel cluster counts too,
// unless the sidecar has lately passed connections to that destination through directly.
func findHops(u *Update, clusters map[decode.TCPCluster]measures) map[decode.TCPCluster]bool {
	hops, direct := map[decode.TCPCluster]bool{}, map[decode.TCPCluster]bool{}
	for _, s := range u.Connections {
		if s.Measure == decode.MeasureOpened && !s.Cluster.IsTunnel {
			direct[s.Cluster] = true
		}
	}
	for _, s := range u.Connections {
		passthrough, m := decode.TCPCluster{Number: s.Cluster.Number}, clusters[s.Cluster]
		if (s.Cluster.IsTunnel || s.Measure == decode.MeasureHops) && (!direct[passthrough] || m[s.Measure] > 0) {
			hops[passthrough] = true
		}
	}
	return hops
}

// addConnections counts the connections in a flush that addCalls has not applied yet.
func (l *Ledger) addConnections(sc *sidecar, u *Update, now time.Time) {
	clusters, span := l.measureClusters(sc, u), sc.span(u, l.since, now)
	active, hops := map[decode.TCPCluster]activeCluster{}, findHops(u, clusters)
	for cluster, m := range clusters {
		m.inferRejections(u.Denied[cluster])
		before := sc.clusters[cluster]
		// Without connections, bytes are the pings of an idle tunnel, or the headers of a failed one. A new agent does
		// not know whether connections were open.
		hasTraffic := !hops[cluster] && (m.hasConnections() || before.open > 0 || l.awaited[sc])
		key, isJoined := u.Clusters[cluster]
		if !isJoined || key.Callee.Workload == "" && key.Service == "" && before.key.Port != 0 {
			key = before.key
		}
		for measure, n := range m {
			if measure == decode.MeasureHops || decode.IsTraffic(measure) && !hasTraffic {
				continue
			}
			a := activeCluster{key: key, row: l.Totals.CountConnections(key, measure, evenBatch(n, span), now)}
			if hasTraffic {
				a.open = m[decode.MeasureOpen]
			}
			active[cluster] = a
		}
	}
	sc.clusters = active
}

// CountFailedConnections counts connections that no sidecar reports, and that have just failed.
func (l *Ledger) CountFailedConnections(key callstats.ConnectionKey, reason string, n uint64, now time.Time) {
	l.Totals.CountConnections(key, reason, evenBatch(n, time.Second), now)
	l.changes++
}

// evenBatch returns a batch of n that is assumed to be spread evenly over the span.
func evenBatch(n uint64, span time.Duration) totals.Batch {
	if span > time.Minute {
		return totals.Batch{N: n, Recent: uint64(float64(n) * callstats.FlushInterval.Seconds() / span.Seconds())}
	}
	return totals.Batch{N: n, Recent: n, Span: span}
}

// DescribeConnections returns the connections as served by /calls.
func (l *Ledger) DescribeConnections(now time.Time) []callstats.ConnectionRow {
	open := map[callstats.ConnectionKey]uint64{}
	for _, list := range l.sidecars {
		for _, sc := range list {
			for _, c := range sc.clusters {
				if sc.stream != nil {
					open[c.row] += c.open
				}
			}
		}
	}
	return l.Totals.DescribeConnections(open, now)
}

// inferRejections counts the raw tunnels that the server's side ended without a response as denied or refused.
func (m measures) inferRejections(isDenied bool) {
	reason := callstats.ConnectionRefused
	if isDenied {
		reason = callstats.ConnectionDenied
	}
	if n := m[decode.MeasureReset] + min(m[decode.MeasureUnanswered], m[decode.MeasureClosedLast]); n > 0 {
		m[reason] += n
	}
	delete(m, decode.MeasureUnanswered)
	delete(m, decode.MeasureReset)
	delete(m, decode.MeasureClosedLast)
}
