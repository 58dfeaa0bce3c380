package totals

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Stored is a table's part of the state file.
type Stored struct {
	Rows        []savedRow         `json:"rows"`
	Connections []savedConnections `json:"connections,omitempty"`
	Past        []savedTraffic     `json:"past,omitempty"`
}

type savedTraffic struct {
	callstats.ConnectionKey
	Last time.Time `json:"last"`
}

type savedConnections struct {
	callstats.ConnectionKey
	Tallies map[string]savedTally `json:"tallies"` // by measure
}

type savedRow struct {
	Caller    callstats.Party `json:"caller"`
	Callee    callstats.Party `json:"callee"`
	Service   string          `json:"service"`
	Method    string          `json:"method"`
	Encrypted bool            `json:"encrypted,omitempty"`
	Outcomes  []savedOutcome  `json:"outcomes"`
}

type savedOutcome struct {
	Status string `json:"status"`
	Flags  string `json:"flags,omitempty"`
	savedTally
	NoEndpoint *savedTally `json:"no_endpoint,omitempty"`
	Fallbacks  *savedTally `json:"fallbacks,omitempty"`
}

type savedTally struct {
	Total  uint64   `json:"total"`
	Recent []uint64 `json:"recent,omitempty"` // see recentCount.list
}

func (t *tally) saved(now time.Time) savedTally { return savedTally{t.total, t.recent.list(now)} }

// addSaved adds a tally that was saved at the given time.
func (t *tally) addSaved(s *savedTally, at time.Time) {
	t.total += s.Total
	t.recent.addListed(s.Recent, at)
}

// Store returns the table in its serializable form.
func (t *Table) Store(now time.Time) (out Stored) {
	for key, last := range t.past {
		out.Past = append(out.Past, savedTraffic{key, last})
	}
	for _, r := range t.rows {
		row := savedRow{Caller: r.Caller, Callee: r.Callee, Service: r.Service, Method: r.Method, Encrypted: r.Encrypted}
		for _, o := range r.outcomes {
			one := savedOutcome{Status: o.Status, Flags: o.Flags, savedTally: o.saved(now)}
			if o.noEndpoint != nil {
				part := o.noEndpoint.saved(now)
				one.NoEndpoint = &part
			}
			if o.fallbacks != nil {
				part := o.fallbacks.saved(now)
				one.Fallbacks = &part
			}
			row.Outcomes = append(row.Outcomes, one)
		}
		out.Rows = append(out.Rows, row)
	}
	for key, r := range t.connections {
		row := savedConnections{key, map[string]savedTally{}}
		for measure, one := range r.tallies {
			row.Tallies[measure] = one.saved(now)
		}
		out.Connections = append(out.Connections, row)
	}
	return out
}

// Load adds the totals that were stored at the given time.
func (t *Table) Load(saved *Stored, at, now time.Time) {
	for _, one := range saved.Past {
		t.past.add(one.ConnectionKey, one.Last)
	}
	for _, r := range saved.Rows {
		key := RowKey{Caller: r.Caller, Callee: r.Callee, Service: r.Service, Method: r.Method, Encrypted: r.Encrypted}
		for _, o := range r.Outcomes {
			// If the limit was lowered, totals that no longer fit are counted under callstats.MethodOther.
			to, _ := t.SeriesFor(&Attribution{Row: key, Outcome: decode.Outcome{Status: o.Status, Flags: o.Flags}})
			to.addSaved(&o.savedTally, at)
			if o.NoEndpoint != nil {
				if to.noEndpoint == nil {
					to.noEndpoint = &tally{}
				}
				to.noEndpoint.addSaved(o.NoEndpoint, at)
			}
			if o.Fallbacks != nil {
				if to.fallbacks == nil {
					to.fallbacks = &tally{}
				}
				to.fallbacks.addSaved(o.Fallbacks, at)
			}
			to.row.counted = now
		}
	}
	for _, r := range saved.Connections {
		row := t.connectionRowOf(r.ConnectionKey)
		row.counted = now
		for measure, one := range r.Tallies {
			row.tally(measure).addSaved(&one, at)
		}
	}
}
