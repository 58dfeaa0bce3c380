// Package loadtotals counts the calls in the load reports of proxyless clients. Reports carry differences rather than
// counters, so the totals are not saved, and start from zero with each agent.
package loadtotals

import (
	"maps"
	"math"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	maxRows = 4096
	// retention is how long a row without calls is kept, so that its last value is scraped.
	retention = 15 * time.Minute
	window    = 60 // seconds
)

// Key is the caller and destination of a [callstats.ProxylessRow].
type Key struct {
	Caller, Callee callstats.Party
	Service        string
	IsFallback     bool // the calls were sent to the ClusterIP fallback
}

// slot has the calls of one second.
type slot struct {
	callstats.ProxylessCalls
	busy float64 // the mean number of calls in progress
}

type row struct {
	total   callstats.ProxylessCalls
	seconds [window]slot // a ring
	last    int64        // the Unix time of the newest entry
}

// Totals is safe for concurrent use.
type Totals struct {
	since time.Time

	// mu guards the fields below.
	mu          sync.Mutex
	rows        map[Key]*row
	byNamespace map[string]int // the number of rows, by caller
}

// New returns totals without calls.
func New(now time.Time) *Totals {
	return &Totals{since: now, rows: map[Key]*row{}, byNamespace: map[string]int{}}
}

// Add adds the calls of the period that ends now, and samples those in progress. Beyond a namespace's limit, they are
// counted without their workloads.
func (t *Totals) Add(k Key, calls callstats.ProxylessCalls, inProgress float64, period time.Duration, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	namespace := k.Caller.Namespace
	if t.rows[k] == nil && !fairshare.MayGrow(t.byNamespace[namespace], len(t.rows), maxRows) {
		k = Key{Caller: callstats.Party{Namespace: namespace}}
	}
	r := t.rows[k]
	if r == nil {
		r = &row{}
		t.rows[k] = r
		t.byNamespace[namespace]++
	}
	for second := max(r.last, now.Unix()-window) + 1; second <= now.Unix(); second++ {
		r.seconds[second%window], r.last = slot{}, second
	}
	r.total.Add(calls)
	seconds := max(int64(period.Seconds()), 1)
	part := callstats.ProxylessCalls{Calls: calls.Calls / float64(seconds), NotOK: calls.NotOK / float64(seconds)}
	for ago := range min(seconds, window) {
		second := &r.seconds[(r.last-ago)%window]
		second.Add(part)
		second.busy += inProgress * period.Seconds() / float64(seconds)
	}
}

// Sweep removes the rows that have expired.
func (t *Totals) Sweep(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.rows, func(_ Key, r *row) bool { return now.Sub(time.Unix(r.last, 0)) > retention })
	clear(t.byNamespace)
	for k := range t.rows {
		t.byNamespace[k.Caller.Namespace]++
	}
}

// All returns the total of each row.
func (t *Totals) All() map[Key]callstats.ProxylessCalls {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make(map[Key]callstats.ProxylessCalls, len(t.rows))
	for k, r := range t.rows {
		if r.total.Calls > 0 {
			all[k] = r.total
		}
	}
	return all
}

// LastMinute returns the sorted rows that had calls in the last minute.
func (t *Totals) LastMinute(now time.Time) (rows []callstats.ProxylessRow) {
	t.mu.Lock()
	defer t.mu.Unlock()
	first := max(now.Unix()-window+1, t.since.Unix())
	seconds := max(now.Sub(time.Unix(first, 0)).Seconds(), 1)
	for k, r := range t.rows {
		var sum callstats.ProxylessCalls
		for second := first; second <= min(r.last, now.Unix()); second++ {
			sum.Add(r.seconds[second%window].ProxylessCalls)
		}
		if sum.Calls <= 0 {
			continue
		}
		out := callstats.ProxylessRow{Caller: k.Caller, Callee: k.Callee, Service: k.Service, ProxylessRate: sum.Over(seconds)}
		if k.IsFallback {
			out.ClusterIPFallbacks = uint64(math.Round(max(sum.Calls-sum.NotOK, 0)))
		}
		rows = append(rows, out)
	}
	callstats.SortProxyless(rows)
	return rows
}
