package calls

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// connectionRow counts the connections from one workload to one destination. It takes one series of the limit.
type connectionRow struct {
	key     callstats.ConnectionKey
	tallies map[string]*tally // by measure
	counted time.Time         // when a connection was last attempted or open
}

func (r *connectionRow) tally(measure string) *tally {
	if r.tallies[measure] == nil {
		r.tallies[measure] = &tally{}
	}
	return r.tallies[measure]
}

// connectionRowOf returns the row to add connections to. Beyond the limit, it uses the caller's row without a port.
func (t *totals) connectionRowOf(key callstats.ConnectionKey) *connectionRow {
	if t.connections[key] == nil && (key.Port == 0 || !t.makeRoom(key.Caller)) {
		key = callstats.ConnectionKey{Caller: key.Caller, Encrypted: key.Encrypted}
	}
	if t.connections[key] == nil {
		t.connections[key] = &connectionRow{key: key, tallies: map[string]*tally{}}
		if key.Port != 0 {
			t.addSeries(key.Caller, 1)
		}
	}
	return t.connections[key]
}

func (t *totals) removeConnectionRow(r *connectionRow) {
	if r.key.Encrypted && r.key.Port != 0 {
		t.past.add(r.key, r.counted)
	}
	delete(t.connections, r.key)
	if r.key.Port != 0 {
		t.addSeries(r.key.Caller, -1)
	}
}

// activeCluster is a tcpCluster that had connections in a sidecar's last flush.
type activeCluster struct {
	key  callstats.ConnectionKey // as joined, which outlasts the destination
	row  callstats.ConnectionKey // of the row that the connections are counted in
	open uint64
}

// unjoinedClusters returns the clusters in a flush whose destination must be looked up: those that have become active,
// and those with new connections, because another workload may have taken over the address.
func (sc *sidecar) unjoinedClusters(f *flush) map[tcpCluster]callstats.ConnectionKey {
	clusters := map[tcpCluster]callstats.ConnectionKey{}
	for i := range f.connections {
		s := &f.connections[i]
		c := sc.counters[s.id]
		changed := c == nil || c.total != s.total || c.flush != sc.flushes
		_, isActive := sc.clusters[s.cluster]
		if changed && !isTraffic(s.measure) || !isActive && (changed || s.measure == measureOpen) {
			clusters[s.cluster] = callstats.ConnectionKey{}
		}
	}
	return clusters
}

// joinCluster attributes a cluster's connections to a destination. r.mu must not be held.
func (r *Receiver) joinCluster(c *caller, cluster tcpCluster) callstats.ConnectionKey {
	key := callstats.ConnectionKey{Caller: c.party.Stable(), Encrypted: cluster.isTunnel}
	if r.o.Destination == nil {
		return key
	}
	to, known := r.o.Destination(cluster.number)
	if !known {
		return key
	}
	key.Port = to.Port()
	if service, ok := r.o.Directory.ServiceAt(to.Addr()); ok {
		key.Service = service.String()
		key.Callee = r.owners.behind(key.Service).workload
	} else if pod := r.o.Store.At(to.Addr()); pod != nil {
		key.Callee = partyOf(pod.Workload, pod.OwnerName)
	}
	return key
}

// measures holds a cluster's open connections and the increases of its counters, by measure.
type measures map[string]uint64

// hasConnections reports whether connections are open or new.
func (m measures) hasConnections() bool {
	return m[measureOpen]+m[measureOpened]+m[measureHops] > 0
}

// measureClusters records the connection statistics of a flush that add has not applied yet.
func (s *state) measureClusters(sc *sidecar, f *flush) map[tcpCluster]measures {
	clusters, next := map[tcpCluster]measures{}, sc.flushes+1
	hasRaw := map[tcpCluster]bool{}
	for _, stat := range f.connections {
		hasRaw[stat.cluster] = hasRaw[stat.cluster] || stat.isRaw
	}
	for i := range f.connections {
		stat := &f.connections[i]
		n := stat.total
		if stat.measure != measureOpen {
			n = sc.increase(f, stat.id, stat.total, 0, s.since)
		}
		c := s.track(sc, stat.id)
		if c == nil || c.flush == next {
			continue // no room, or a duplicate
		}
		if c.total != stat.total {
			s.changes++
		}
		c.total, c.flush, c.uptime = stat.total, next, f.uptime
		if n > 0 && stat.isFallback {
			s.countFallbacks(sc, callstats.Fallbacks{Connections: n, Last: f.at})
		}
		// CONNECT tunnels also pass through the cluster for raw tunnels, if there is one.
		isRepeated := isTraffic(stat.measure) && !stat.isRaw && hasRaw[stat.cluster]
		if n > 0 && !isRepeated {
			if clusters[stat.cluster] == nil {
				clusters[stat.cluster] = measures{}
			}
			clusters[stat.cluster][stat.measure] += n
		}
	}
	return clusters
}

// findHops returns the pass-through clusters whose traffic must not be counted, because their connections enter a
// tunnel. Such a connection can stay half-closed after its tunnel has ended, so an idle tunnel cluster counts too,
// unless the sidecar has lately passed connections to that destination through directly.
func findHops(f *flush, clusters map[tcpCluster]measures) map[tcpCluster]bool {
	hops, direct := map[tcpCluster]bool{}, map[tcpCluster]bool{}
	for _, s := range f.connections {
		if s.measure == measureOpened && !s.cluster.isTunnel {
			direct[s.cluster] = true
		}
	}
	for _, s := range f.connections {
		passthrough, m := tcpCluster{number: s.cluster.number}, clusters[s.cluster]
		if (s.cluster.isTunnel || s.measure == measureHops) && (!direct[passthrough] || m[s.measure] > 0) {
			hops[passthrough] = true
		}
	}
	return hops
}

// addConnections counts the connections in a flush that add has not applied yet. found holds the keys of the
// unjoinedClusters.
func (s *state) addConnections(sc *sidecar, f *flush, found map[tcpCluster]callstats.ConnectionKey, now time.Time) {
	clusters, span := s.measureClusters(sc, f), sc.span(f, s.since, now)
	active, hops := map[tcpCluster]activeCluster{}, findHops(f, clusters)
	for cluster, m := range clusters {
		m.inferRejections(f.denied[cluster])
		before := sc.clusters[cluster]
		// Without connections, bytes are the pings of an idle tunnel, or the headers of a failed one. A new agent does
		// not know whether connections were open.
		hasTraffic := !hops[cluster] && (m.hasConnections() || before.open > 0 || s.awaited[sc])
		key, isJoined := found[cluster]
		if !isJoined || key.Callee.Workload == "" && key.Service == "" && before.key.Port != 0 {
			key = before.key
		}
		for measure, n := range m {
			if measure == measureHops || isTraffic(measure) && !hasTraffic {
				continue
			}
			row := s.connectionRowOf(key)
			row.counted = now
			a := activeCluster{key: key, row: row.key}
			if hasTraffic {
				a.open = m[measureOpen]
			}
			active[cluster] = a
			if measure != measureOpen {
				row.tally(measure).count(evenBatch(n, span), now)
			}
		}
	}
	sc.clusters = active
}

// evenBatch returns a batch of n that is assumed to be spread evenly over the span.
func evenBatch(n uint64, span time.Duration) batch {
	if span > time.Minute {
		return batch{n: n, recent: uint64(float64(n) * callstats.FlushInterval.Seconds() / span.Seconds())}
	}
	return batch{n: n, recent: n, span: span}
}

// describeConnections returns the connections as served by /calls.
func (s *state) describeConnections(now time.Time) []callstats.ConnectionRow {
	open := map[callstats.ConnectionKey]uint64{}
	for _, list := range s.sidecars {
		for _, sc := range list {
			for _, c := range sc.clusters {
				if sc.stream != nil {
					open[c.row] += c.open
				}
			}
		}
	}
	var rows []callstats.ConnectionRow
	for key, r := range s.connections {
		counts := callstats.ConnectionCounts{Open: open[key], Failed: map[string]callstats.Count{}}
		for measure, t := range r.tallies {
			switch n := (callstats.Count{Total: t.total, Minute: t.recent.sum(now)}); measure {
			case measureOpened:
				counts.Opened = n
			case measureSent:
				counts.Sent = n
			case measureReceived:
				counts.Received = n
			default:
				counts.Failed[measure] = n
			}
		}
		rows = append(rows, callstats.ConnectionRow{ConnectionKey: key, ConnectionCounts: counts})
	}
	slices.SortFunc(rows, func(a, b callstats.ConnectionRow) int { return a.Compare(&b.ConnectionKey) })
	return rows
}
