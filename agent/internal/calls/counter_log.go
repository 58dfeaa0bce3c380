package calls

import (
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"

	"github.com/fingerpost/fingerpost/agent/internal/quota"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds/ads"
)

// allLoggedSeries limits the tables and series of a counterLog.
const allLoggedSeries = 32 << 10

// maxLoggedSeries has the counters that a sidecar may log, with the limits that its stats logger would apply.
var maxLoggedSeries = map[string]int{
	callstats.StatTotal:          callstats.MaxSeries,
	callstats.StatHTTP:           callstats.MaxSeries,
	callstats.StatOpenCalls:      callstats.MaxSeries,
	callstats.StatConnections:    callstats.MaxConnectionSeries,
	callstats.StatServed:         callstats.MaxInboundSeries,
	callstats.StatRejected:       callstats.MaxInboundSeries,
	callstats.StatFailed:         callstats.MaxInboundSeries,
	callstats.StatRefused:        callstats.MaxInboundSeries,
	callstats.StatInboundTunnels: callstats.MaxInboundSeries,
}

// counterLog sums the entries of [callstats.CounterLogName] until their sidecar's next flush. Receiver.mu guards it.
type counterLog struct {
	tables   map[logSource]*logTable
	size     int            // number of tables and series
	byClient map[string]int // the same, by stream.key
}

// logSource identifies the sender of log entries: an authenticated pod, or else a claimed node ID and its network
// namespace.
type logSource struct {
	pod     string
	nodeID  string
	network uint64
}

// logTable holds the sums of one source.
type logTable struct {
	client  string // the stream.key that is charged for it
	created time.Time
	series  map[string]map[string]*callstats.Latency // by counter name and tag
	lost    bool                                     // entries were dropped
}

func newCounterLog() counterLog {
	return counterLog{tables: map[logSource]*logTable{}, byClient: map[string]int{}}
}

func (st *stream) claimedSource() logSource {
	return logSource{nodeID: st.nodeID, network: ads.CallerOf(st.ctx).Network}
}

// addLoggedCounts sums a stream's entries. lost is set if other entries of the stream could not be received.
func (r *Receiver) addLoggedCounts(st *stream, entries []*accesslog.HTTPAccessLogEntry, lost bool) {
	r.updateCaller(st, false)
	source := st.claimedSource()
	if c := st.caller; c != nil && c.authenticated {
		source = logSource{pod: c.pod}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	t := r.logged.tableOf(source, st.key)
	if t == nil {
		r.metrics.logLosses.Inc()
		return
	}
	t.lost = t.lost || lost
	for _, e := range entries {
		for name, tag := range e.GetCommonProperties().GetCustomTags() {
			r.logged.add(t, name, tag, e.GetCommonProperties().GetDuration().AsDuration())
		}
	}
}

// tableOf returns a source's table, or nil if there is no room. An authenticated pod always gets a table.
func (l *counterLog) tableOf(source logSource, client string) *logTable {
	if l.tables[source] == nil && (source.pod != "" || l.mayGrow(client)) {
		l.tables[source] = &logTable{client: client, created: time.Now(), series: map[string]map[string]*callstats.Latency{}}
		l.charge(client, 1)
	}
	return l.tables[source]
}

func (l *counterLog) add(t *logTable, name, tag string, duration time.Duration) {
	limit, ok := maxLoggedSeries[name]
	if !ok {
		return
	}
	if len(tag) > maxTag {
		tag = ""
	}
	sum := t.series[name][tag]
	if sum == nil {
		if len(t.series[name]) >= limit || !l.mayGrow(t.client) {
			t.lost = true
			return
		}
		if t.series[name] == nil {
			t.series[name] = map[string]*callstats.Latency{}
		}
		sum = &callstats.Latency{}
		t.series[name][tag] = sum
		l.charge(t.client, 1)
	}
	sum.Observe(max(duration, 0))
}

func (l *counterLog) mayGrow(client string) bool {
	return quota.MayGrow(l.byClient[client], l.size, allLoggedSeries)
}

func (l *counterLog) charge(client string, n int) {
	l.size += n
	if l.byClient[client] += n; l.byClient[client] == 0 {
		delete(l.byClient, client)
	}
}

// take removes and returns the tables of the sources.
func (l *counterLog) take(sources ...logSource) (tables []*logTable) {
	for _, source := range sources {
		t := l.tables[source]
		if t == nil {
			continue
		}
		delete(l.tables, source)
		l.charge(t.client, -1)
		for _, series := range t.series {
			l.charge(t.client, -len(series))
		}
		tables = append(tables, t)
	}
	return tables
}

// logSources returns the sources whose entries belong to an identified metrics stream. An authenticated pod gets
// unauthenticated entries only from its own network namespace.
func (st *stream) logSources() (sources []logSource) {
	if st.caller.authenticated {
		sources = append(sources, logSource{pod: st.caller.pod})
	}
	if claimed := st.claimedSource(); !st.caller.authenticated || claimed.network != 0 {
		sources = append(sources, claimed)
	}
	return sources
}
