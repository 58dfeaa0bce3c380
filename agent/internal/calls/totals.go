package calls

import (
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// rowKey identifies a row. Its parties have no zone.
type rowKey struct {
	caller, callee  callstats.Party
	service, method string
	encrypted       bool
}

// outcomeKey identifies how calls ended.
type outcomeKey struct {
	status string
	flags  string // comma-separated Envoy response flags, limited to callstats.Flags; or the name of a rejection
}

// totals holds the node's call counts. Receiver.mu guards it.
type totals struct {
	limit    int // maximum number of series: the outcomes of rows, and the connection rows, except catch-all rows
	rows     map[rowKey]*row
	series   int
	byCaller map[callstats.Party]int
	methods  map[callerMethod]int // number of rows per caller and method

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
	rowKey
	outcomes     map[outcomeKey]*outcome
	durations    map[durationKey]*callstats.Latency // since this agent started counting
	recent       recentLatency
	counted      time.Time // when the last call was counted
	statusInBody bool      // see [callstats.Row.StatusInBody]
	removed      bool
}

// durationKey identifies a histogram of a row.
type durationKey struct {
	status   string
	isStream bool
}

// outcome counts the calls of a row that ended the same way.
type outcome struct {
	row *row
	outcomeKey
	tally
	// noEndpoint counts the subset made while the Service had no ready endpoint. It is nil if there were none.
	noEndpoint *tally
}

// tally counts calls, connections or bytes.
type tally struct {
	total  uint64
	recent recentCount
}

// batch is a number of calls that one counter reported together.
type batch struct {
	n, recent  uint64        // all calls, and those in the last minute
	span       time.Duration // the period over which the recent calls were made
	noEndpoint bool          // as in outcome
}

// add appends the calls of the next flush.
func (b *batch) add(next batch) {
	*b = batch{n: b.n + next.n, recent: b.recent + next.recent, span: min(b.span+next.span, time.Minute), noEndpoint: next.noEndpoint}
}

// take removes n calls and returns them.
func (b *batch) take(n uint64) batch {
	taken := *b
	taken.n, taken.recent = n, min(n, b.recent)
	b.n, b.recent = b.n-taken.n, b.recent-taken.recent
	return taken
}

func newTotals(limit int) totals {
	return totals{
		limit:       limit,
		rows:        map[rowKey]*row{},
		byCaller:    map[callstats.Party]int{},
		methods:     map[callerMethod]int{},
		connections: map[callstats.ConnectionKey]*connectionRow{},
		past:        pastTraffic{},
	}
}

// isBeyond reports whether this is a catch-all row, for calls without a method or beyond the limit.
func (k *rowKey) isBeyond() bool { return k.method == callstats.MethodOther }

// outcomeOf returns the series to add calls to. Beyond the limit, it uses the caller's callstats.MethodOther row.
func (t *totals) outcomeOf(j *joined) (o *outcome, beyond bool) {
	if r := t.rows[j.row]; r != nil {
		if o := r.outcomes[j.outcome]; o != nil {
			return o, false
		}
	}
	beyond = !j.row.isBeyond()
	if beyond && t.makeRoom(j.row.caller) {
		return t.add(j.row, j.outcome), false
	}
	key, how := rowKey{caller: j.row.caller, method: callstats.MethodOther}, outcomeKey{status: j.outcome.status}
	if callstats.IsRejection(j.outcome.flags) {
		how = j.outcome // the status alone may not be a failure
	}
	if r := t.rows[key]; r != nil && r.outcomes[how] != nil {
		return r.outcomes[how], beyond
	}
	return t.add(key, how), beyond
}

// current returns o, or its replacement if its row was removed.
func (t *totals) current(o *outcome) *outcome {
	if o.row.removed {
		o, _ = t.outcomeOf(&joined{row: o.row.rowKey, outcome: o.outcomeKey})
	}
	return o
}

func (t *totals) add(key rowKey, how outcomeKey) *outcome {
	r := t.rows[key]
	if r == nil {
		r = &row{rowKey: key, outcomes: map[outcomeKey]*outcome{}, durations: map[durationKey]*callstats.Latency{}}
		t.rows[key], r.counted = r, t.eviction.now
		t.methods[callerMethod{key.caller, key.method}]++
	}
	o := &outcome{row: r, outcomeKey: how}
	r.outcomes[how] = o
	if !key.isBeyond() {
		t.addSeries(key.caller, 1)
	}
	return o
}

// remove deletes a row. See current.
func (t *totals) remove(r *row) {
	if r.method == callstats.MethodHTTP {
		t.past.add(callstats.ConnectionKey{Caller: r.caller, Callee: r.callee}, r.counted)
	}
	r.removed = true
	delete(t.rows, r.rowKey)
	method := callerMethod{r.caller, r.method}
	if t.methods[method]--; t.methods[method] == 0 {
		delete(t.methods, method)
	}
	if !r.isBeyond() {
		t.addSeries(r.caller, -len(r.outcomes))
	}
}

// addSeries changes the number of a caller's series by n, which may be negative.
func (t *totals) addSeries(caller callstats.Party, n int) {
	t.series += n
	if t.byCaller[caller] += n; t.byCaller[caller] == 0 {
		delete(t.byCaller, caller)
	}
}

// count adds calls.
func (o *outcome) count(b batch, now time.Time) {
	o.total += b.n
	o.recent.add(b.recent, b.span, now)
	o.row.counted = now
	if b.noEndpoint && callstats.IsFailure(o.status) {
		if o.noEndpoint == nil {
			o.noEndpoint = &tally{}
		}
		o.noEndpoint.count(b, now)
	}
}

func (t *tally) count(b batch, now time.Time) {
	t.total += b.n
	t.recent.add(b.recent, b.span, now)
}

// countLatency adds the durations of calls with this outcome, if there are any. It ignores rejections, which would make
// an overloaded server look fast.
func (o *outcome) countLatency(l callstats.Latency, isStream bool, now time.Time) {
	if l.Count() == 0 || callstats.IsRejection(o.flags) {
		return
	}
	r, key := o.row, durationKey{o.status, isStream}
	if r.durations[key] == nil {
		r.durations[key] = &callstats.Latency{}
	}
	r.durations[key].Add(l)
	if !isStream {
		r.recent.add(l, now)
	}
}
