// Package counterlog sums the increments that a sidecar logs if it cannot use Envoy's stats logger.
package counterlog

import (
	"cmp"
	"strings"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// maxNamespaceSize limits the tables and series of a namespace. Unauthenticated sources count as one namespace.
	maxNamespaceSize = 32 << 10
	maxSize          = 2 * maxNamespaceSize
)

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

// Log sums the entries of [callstats.CounterLogName] until their sidecar's next flush. It is not safe for concurrent
// use.
type Log struct {
	tables map[Source]*Table
	size   int // number of tables and series

	byClient, byNamespace fairshare.Usage // the same
}

// Source identifies the sender of log entries: an authenticated pod, or else a claimed node ID and its network
// namespace.
type Source struct {
	Pod     string
	NodeID  string
	Network uint64
}

// Table holds the sums of one source.
type Table struct {
	payer   payer
	created time.Time
	Series  map[string]map[string]*callstats.Latency // by counter name and tag
	Lost    bool                                     // entries were dropped
}

// payer is who a table is charged to.
type payer struct{ client, namespace string }

// New returns an empty log.
func New() Log {
	return Log{tables: map[Source]*Table{}, byClient: fairshare.Usage{}, byNamespace: fairshare.Usage{}}
}

// AddEntries sums a source's entries, and charges the client for them. lost is set if other entries could not be
// received. It returns false if there is no room for the source.
func (l *Log) AddEntries(source Source, client string, entries []*accesslog.HTTPAccessLogEntry, lost bool) bool {
	t := l.tableOf(source, client)
	if t == nil {
		return false
	}
	t.Lost = t.Lost || lost
	for _, e := range entries {
		for name, tag := range e.GetCommonProperties().GetCustomTags() {
			l.add(t, name, tag, e.GetCommonProperties().GetDuration().AsDuration())
		}
	}
	return true
}

// tableOf returns a source's table, or nil if there is no room. An authenticated pod always gets a table.
func (l *Log) tableOf(source Source, client string) *Table {
	namespace, _, _ := strings.Cut(source.Pod, "/")
	p := payer{client, namespace}
	if l.tables[source] == nil && (source.Pod != "" || l.mayGrow(p)) {
		l.tables[source] = &Table{payer: p, created: time.Now(), Series: map[string]map[string]*callstats.Latency{}}
		l.charge(p, 1)
	}
	return l.tables[source]
}

func (l *Log) add(t *Table, name, tag string, duration time.Duration) {
	limit, ok := maxLoggedSeries[name]
	if !ok {
		return
	}
	if len(tag) > decode.MaxTag {
		tag = ""
	}
	sum := t.Series[name][tag]
	if sum == nil {
		if len(t.Series[name]) >= limit || !l.mayGrow(t.payer) {
			t.Lost = true
			return
		}
		if t.Series[name] == nil {
			t.Series[name] = map[string]*callstats.Latency{}
		}
		sum = &callstats.Latency{}
		t.Series[name][tag] = sum
		l.charge(t.payer, 1)
	}
	sum.Observe(max(duration, 0))
}

func (l *Log) mayGrow(p payer) bool {
	return l.size < maxSize && fairshare.MayGrow(l.byClient[p.client], l.byNamespace[p.namespace], maxNamespaceSize)
}

func (l *Log) charge(p payer, n int) {
	l.size += n
	l.byClient.Add(p.client, n)
	l.byNamespace.Add(p.namespace, n)
}

// Take removes and returns the tables of the sources.
func (l *Log) Take(sources ...Source) (tables []*Table) {
	for _, source := range sources {
		t := l.tables[source]
		if t == nil {
			continue
		}
		delete(l.tables, source)
		l.charge(t.payer, -1)
		for _, series := range t.Series {
			l.charge(t.payer, -len(series))
		}
		tables = append(tables, t)
	}
	return tables
}

// Expire drops the tables that were created before the cutoff, and returns the pods that lost entries.
func (l *Log) Expire(cutoff time.Time) (pods []string) {
	for source, t := range l.tables {
		if !t.created.Before(cutoff) {
			continue
		}
		if l.Take(source); len(t.Series) > 0 {
			pods = append(pods, cmp.Or(source.Pod, source.NodeID))
		}
	}
	return pods
}
