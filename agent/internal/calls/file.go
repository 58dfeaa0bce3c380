package calls

import (
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/inbound"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/statedir"
)

const (
	// stateVersion is the format version of [statedir.Calls].
	stateVersion = 1
	// minGap is the shortest agent downtime that is reported as a gap. Sidecars catch up with their next flush.
	minGap = 2 * lockRetry
)

// savedState is the content of the state file.
type savedState struct {
	Version  int             `json:"version"`
	Since    time.Time       `json:"since"`
	Saved    time.Time       `json:"saved"`
	Gaps     []callstats.Gap `json:"gaps"`
	Rows     []savedRow      `json:"rows"`
	Sidecars []savedSidecar  `json:"sidecars"`
	Inbound  inbound.Saved   `json:"inbound,omitzero"`

	Connections []savedConnections `json:"connections,omitempty"`
	Unrecorded  []unrecordedClient `json:"unrecorded,omitempty"`
	ServedHTTP  []savedServer      `json:"served_http,omitempty"`
	Past        []savedTraffic     `json:"past,omitempty"`
}

type savedTraffic struct {
	callstats.ConnectionKey
	Last time.Time `json:"last"`
}

type savedServer struct {
	Workload callstats.Party `json:"workload"`
	Last     time.Time       `json:"last"`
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
}

type savedTally struct {
	Total  uint64   `json:"total"`
	Recent []uint64 `json:"recent,omitempty"` // see recentCount.list
}

func (t *tally) saved(now time.Time) savedTally { return savedTally{t.total, t.recent.list(now)} }

// savedCalls is like saved, for a tally of calls. Agents of v0.2.0 and earlier read its recent counts as 32 bits.
func (t *tally) savedCalls(now time.Time) savedTally {
	s := t.saved(now)
	for i, n := range s.Recent {
		s.Recent[i] = min(n, math.MaxUint32)
	}
	return s
}

// addSaved adds a tally that was saved at the given time.
func (t *tally) addSaved(s *savedTally, at time.Time) {
	t.total += s.Total
	t.recent.addListed(s.Recent, at)
}

type savedSidecar struct {
	Pod           string         `json:"pod"`
	Authenticated bool           `json:"authenticated"`
	Started       int64          `json:"started"`
	Uptime        int64          `json:"uptime"`
	Sent          int64          `json:"sent,omitempty"`
	Counters      []savedCounter `json:"counters"`
	Inbound       inbound.Totals `json:"inbound,omitzero"`
}

type savedCounter struct {
	ID    uint64 `json:"id"`
	Total uint64 `json:"total"`
	// Uptime is the uptime of the last flush that included the counter, plus 1. It is 0 if that was the sidecar's
	// latest flush.
	Uptime int64 `json:"uptime,omitempty"`
}

// saved returns the state in its serializable form. Held calls are left for the next agent to count.
func (s *state) saved(now time.Time) *savedState {
	out := &savedState{Version: stateVersion, Since: s.since, Saved: now, Gaps: s.gaps, Inbound: s.inbound.Save()}
	out.Unrecorded = slices.Collect(maps.Values(s.unrecorded))
	for to, last := range s.servedHTTP {
		out.ServedHTTP = append(out.ServedHTTP, savedServer{to, last})
	}
	for key, last := range s.past {
		out.Past = append(out.Past, savedTraffic{key, last})
	}
	for _, r := range s.rows {
		row := savedRow{Caller: r.caller, Callee: r.callee, Service: r.service, Method: r.method, Encrypted: r.encrypted}
		for _, o := range r.outcomes {
			one := savedOutcome{Status: o.status, Flags: o.flags, savedTally: o.savedCalls(now)}
			if o.noEndpoint != nil {
				part := o.noEndpoint.savedCalls(now)
				one.NoEndpoint = &part
			}
			row.Outcomes = append(row.Outcomes, one)
		}
		out.Rows = append(out.Rows, row)
	}
	for key, r := range s.connections {
		row := savedConnections{key, map[string]savedTally{}}
		for measure, t := range r.tallies {
			row.Tallies[measure] = t.saved(now)
		}
		out.Connections = append(out.Connections, row)
	}
	for _, list := range s.sidecars {
		for _, sc := range list {
			if sc.flushes == 0 {
				continue
			}
			one := savedSidecar{Pod: sc.pod, Authenticated: sc.authenticated, Started: sc.started, Uptime: sc.uptime, Sent: sc.sent, Inbound: sc.inbound.Clone()}
			for id, c := range sc.counters {
				counter := savedCounter{ID: id, Total: c.total - min(c.heldCount(), c.total)}
				if c.flush != sc.flushes {
					counter.Uptime = c.uptime + 1
				}
				one.Counters = append(one.Counters, counter)
			}
			out.Sidecars = append(out.Sidecars, one)
		}
	}
	return out
}

// restore rebuilds the state from its saved form.
func (saved *savedState) restore(limit int, now time.Time) *state {
	s := newState(limit, now)
	s.since, s.gaps, s.inbound = saved.Since, saved.Gaps, inbound.NewLog(saved.Inbound)
	if now.Sub(saved.Saved) > minGap {
		s.gaps = append(s.gaps, callstats.Gap{From: saved.Saved.UTC(), To: now.UTC()})
	}
	for _, server := range saved.ServedHTTP {
		s.servedHTTP[server.Workload] = server.Last
	}
	for _, c := range saved.Unrecorded {
		s.unrecorded[c.Workload] = c
	}
	for _, t := range saved.Past {
		s.past.add(t.ConnectionKey, t.Last)
	}
	for _, r := range saved.Rows {
		key := rowKey{caller: r.Caller, callee: r.Callee, service: r.Service, method: r.Method, encrypted: r.Encrypted}
		for _, o := range r.Outcomes {
			// If the limit was lowered, totals that no longer fit are counted under callstats.MethodOther.
			to, _ := s.outcomeOf(&joined{row: key, outcome: outcomeKey{o.Status, o.Flags}})
			to.addSaved(&o.savedTally, saved.Saved)
			if o.NoEndpoint != nil {
				if to.noEndpoint == nil {
					to.noEndpoint = &tally{}
				}
				to.noEndpoint.addSaved(o.NoEndpoint, saved.Saved)
			}
			to.row.counted = now
		}
	}
	for _, r := range saved.Connections {
		row := s.connectionRowOf(r.ConnectionKey)
		row.counted = now
		for measure, t := range r.Tallies {
			row.tally(measure).addSaved(&t, saved.Saved)
		}
	}
	for _, one := range saved.Sidecars {
		sc := s.addSidecar(one.Pod, one.Started)
		s.awaited[sc] = true
		sc.inbound, sc.sent = one.Inbound, one.Sent
		sc.authenticated, sc.uptime, sc.seen, sc.flushes = one.Authenticated, one.Uptime, saved.Saved, 1
		for _, c := range one.Counters {
			counter := &counter{total: c.Total, uptime: one.Uptime, flush: 1}
			if c.Uptime > 0 {
				counter.uptime, counter.flush = c.Uptime-1, 0
			}
			sc.counters[c.ID] = counter
			s.counters++
		}
	}
	return s
}

// stateFile is the state file. It is not safe for concurrent use: see Receiver.file.
type stateFile struct {
	*statedir.File[*savedState]
	unlock func() // set while this agent is counting
	failed bool   // the last write failed
}

func newStateFile(dir string, log *slog.Logger) *stateFile {
	decode := func(data []byte) (*savedState, error) {
		saved, err := statedir.DecodeJSON[savedState](data, stateVersion)
		return &saved, err
	}
	return &stateFile{File: statedir.New(dir, statedir.Calls, decode, log)}
}

// open acquires the lock and returns the state that the previous agent saved. It returns nil while another agent holds
// the lock, unless force is set. An error means that the saved state was lost.
func (f *stateFile) open(limit int, now time.Time, force bool) (*state, error) {
	// Other errors are problems with the directory, which Load and Write report.
	unlock, err := f.TryOwn()
	if errors.Is(err, statedir.ErrLocked) && !force {
		return nil, nil
	}
	f.unlock = unlock
	saved, err := f.Load()
	if saved == nil {
		return newState(limit, now), err
	}
	return saved.restore(limit, now), nil
}

func (f *stateFile) write(s *savedState) error {
	if f.File == nil {
		return nil
	}
	data, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return f.Write(data)
}
