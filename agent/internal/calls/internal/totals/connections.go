package totals

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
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
func (t *Table) connectionRowOf(key callstats.ConnectionKey) *connectionRow {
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

func (t *Table) removeConnectionRow(r *connectionRow) {
	if r.key.Encrypted && r.key.Port != 0 {
		t.past.add(r.key, r.counted)
	}
	delete(t.connections, r.key)
	if r.key.Port != 0 {
		t.addSeries(r.key.Caller, -1)
	}
}

// CountConnections adds to a measure, and returns the key of the row that it used. The gauge of open connections only
// keeps the row from expiring.
func (t *Table) CountConnections(key callstats.ConnectionKey, measure string, b Batch, now time.Time) callstats.ConnectionKey {
	row := t.connectionRowOf(key)
	row.counted = now
	if measure != decode.MeasureOpen {
		row.tally(measure).count(b, now)
	}
	return row.key
}

// DescribeConnections returns the connections as served by /calls. open has the open connections by row.
func (t *Table) DescribeConnections(open map[callstats.ConnectionKey]uint64, now time.Time) []callstats.ConnectionRow {
	var rows []callstats.ConnectionRow
	for key, r := range t.connections {
		counts := callstats.ConnectionCounts{Open: open[key], Failed: map[string]callstats.Count{}}
		for measure, t := range r.tallies {
			switch n := (callstats.Count{Total: t.total, Minute: t.recent.sum(now)}); measure {
			case decode.MeasureOpened:
				counts.Opened = n
			case decode.MeasureSent:
				counts.Sent = n
			case decode.MeasureReceived:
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
