// Package totals stores a node's counts of calls and connections, within a limit of series.
package totals

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// RowKey identifies a row. Its parties have no zone.
type RowKey struct {
	Caller, Callee  callstats.Party
	Service, Method string
	Encrypted       bool
}

// Attribution identifies the series that a counter's calls are attributed to.
type Attribution struct {
	Row     RowKey
	Outcome decode.Outcome
	// Provisional is set if later calls may be attributed differently once more is known.
	Provisional bool
}

// Table holds the node's call counts. It is not safe for concurrent use.
type Table struct {
	Limit    int // maximum number of series: the outcomes of rows, and the connection rows, except catch-all rows
	rows     map[RowKey]*row
	series   int
	byCaller map[callstats.Party]int
	methods  map[callerMethod]int // number of rows per caller and method

	byNamespace fairshare.Usage // series, by the caller's namespace

	connections map[callstats.ConnectionKey]*connectionRow
	past        pastTraffic
	eviction    eviction // set while a flush is added
}

// callerMethod is a method that a workload calls.
type callerMethod struct {
	caller callstats.Party
	method string
}

// row counts the calls from one workload to one method of one revision.
type row struct {
	RowKey
	outcomes  map[decode.Outcome]*Series
	durations map[durationKey]*callstats.Latency // since this agent started counting
	recent    recentLatency
	counted   time.Time // when the last call was counted
	removed   bool
}

// durationKey identifies a histogram of a row.
type durationKey struct {
	status   string
	isStream bool
}

// Series counts the calls of a row that ended the same way.
type Series struct {
	row *row
	decode.Outcome
	tally
	// NoEndpoint counts the subset made while the Service had no ready endpoint. It is nil if there were none.
	noEndpoint *tally
	// fallbacks counts the subset that was sent to the ClusterIP fallback. It is nil if there were none.
	fallbacks *tally
}

// tally counts calls, connections or bytes.
type tally struct {
	total  uint64
	recent recentCount
}

// Batch is a number of calls that one counter reported together.
type Batch struct {
	N, Recent  uint64        // all calls, and those in the last minute
	Span       time.Duration // the period over which the recent calls were made
	NoEndpoint bool          // as in Series
	IsFallback bool          // the calls were sent to the ClusterIP fallback
}

// Add appends the calls of the next flush.
func (b *Batch) Add(next Batch) {
	b.N += next.N
	b.Recent += next.Recent
	b.Span = min(b.Span+next.Span, time.Minute)
	b.NoEndpoint = next.NoEndpoint
	b.IsFallback = next.IsFallback
}

// Take removes n calls and returns them.
func (b *Batch) Take(n uint64) Batch {
	taken := *b
	taken.N, taken.Recent = n, min(n, b.Recent)
	b.N, b.Recent = b.N-taken.N, b.Recent-taken.Recent
	return taken
}

// New returns an empty table with a maximum number of series.
func New(limit int) Table {
	return Table{
		Limit:       limit,
		rows:        map[RowKey]*row{},
		byCaller:    map[callstats.Party]int{},
		methods:     map[callerMethod]int{},
		byNamespace: fairshare.Usage{},
		connections: map[callstats.ConnectionKey]*connectionRow{},
		past:        pastTraffic{},
	}
}

// HasCalled reports whether a workload has a row for a method.
func (t *Table) HasCalled(caller callstats.Party, method string) bool {
	return t.methods[callerMethod{caller, method}] > 0
}

// isBeyond reports whether this is a catch-all row, for calls without a method or beyond the limit.
func (k *RowKey) isBeyond() bool { return k.Method == callstats.MethodOther }

// SeriesFor returns the series to add calls to. Beyond the limit, it uses the caller's callstats.MethodOther row.
func (t *Table) SeriesFor(a *Attribution) (o *Series, beyond bool) {
	if r := t.rows[a.Row]; r != nil {
		if o := r.outcomes[a.Outcome]; o != nil {
			return o, false
		}
	}
	beyond = !a.Row.isBeyond()
	if beyond && t.makeRoom(a.Row.Caller) {
		return t.add(a.Row, a.Outcome), false
	}
	key, how := RowKey{Caller: a.Row.Caller, Method: callstats.MethodOther}, decode.Outcome{Status: a.Outcome.Status}
	if callstats.DecidesVerdict(a.Outcome.Flags) {
		how = a.Outcome // the status alone does not tell whether it is a failure
	}
	if r := t.rows[key]; r != nil && r.outcomes[how] != nil {
		return r.outcomes[how], beyond
	}
	return t.add(key, how), beyond
}

// Current returns o, or its replacement if its row was removed. beyond is as in [Table.SeriesFor].
func (t *Table) Current(o *Series) (_ *Series, beyond bool) {
	if o.row.removed {
		return t.SeriesFor(&Attribution{Row: o.row.RowKey, Outcome: o.Outcome})
	}
	return o, false
}

func (t *Table) add(key RowKey, how decode.Outcome) *Series {
	r := t.rows[key]
	if r == nil {
		r = &row{RowKey: key, outcomes: map[decode.Outcome]*Series{}, durations: map[durationKey]*callstats.Latency{}}
		t.rows[key], r.counted = r, t.eviction.now
		t.methods[callerMethod{key.Caller, key.Method}]++
	}
	o := &Series{row: r, Outcome: how}
	r.outcomes[how] = o
	if !key.isBeyond() {
		t.addSeries(key.Caller, 1)
	}
	return o
}

// remove deletes a row. See Current.
func (t *Table) remove(r *row) {
	if r.Method == callstats.MethodHTTP {
		t.past.add(callstats.ConnectionKey{Caller: r.Caller, Callee: r.Callee}, r.counted)
	}
	r.removed = true
	delete(t.rows, r.RowKey)
	method := callerMethod{r.Caller, r.Method}
	if t.methods[method]--; t.methods[method] == 0 {
		delete(t.methods, method)
	}
	if !r.isBeyond() {
		t.addSeries(r.Caller, -len(r.outcomes))
	}
}

// addSeries changes the number of a caller's series by n, which may be negative.
func (t *Table) addSeries(caller callstats.Party, n int) {
	t.series += n
	t.byNamespace.Add(caller.Namespace, n)
	if t.byCaller[caller] += n; t.byCaller[caller] == 0 {
		delete(t.byCaller, caller)
	}
}

// Key returns the key of the series' row.
func (o *Series) Key() RowKey { return o.row.RowKey }

// Count adds calls.
func (o *Series) Count(b Batch, now time.Time) {
	o.total += b.N
	o.recent.add(b.Recent, b.Span, now)
	o.row.counted = now
	if b.NoEndpoint && callstats.IsFailure(o.Status) && o.Outcome != decode.StreamDeadline {
		if o.noEndpoint == nil {
			o.noEndpoint = &tally{}
		}
		o.noEndpoint.count(b, now)
	}
	if b.IsFallback {
		if o.fallbacks == nil {
			o.fallbacks = &tally{}
		}
		o.fallbacks.count(b, now)
	}
}

func (t *tally) count(b Batch, now time.Time) {
	t.total += b.N
	t.recent.add(b.Recent, b.Span, now)
}

// CountLatency adds the durations of calls with this outcome, if there are any. It ignores rejections, which would make
// an overloaded server look fast.
func (o *Series) CountLatency(l callstats.Latency, isStream bool, now time.Time) {
	if l.Count() == 0 || callstats.IsRejection(o.Flags) {
		return
	}
	r, key := o.row, durationKey{o.Status, isStream}
	if r.durations[key] == nil {
		r.durations[key] = &callstats.Latency{}
	}
	r.durations[key].Add(l)
	if !isStream {
		r.recent.add(l, now)
	}
}
