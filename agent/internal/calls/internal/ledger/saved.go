package ledger

import (
	"maps"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/inbound"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// StateVersion is the format version of [statedir.Calls].
	StateVersion = 1
	// minGap is the shortest agent downtime that is reported as a gap. Sidecars catch up with their next flush.
	minGap = 400 * time.Millisecond
)

// Saved is the content of the state file.
type Saved struct {
	Version int             `json:"version"`
	Since   time.Time       `json:"since"`
	Saved   time.Time       `json:"saved"`
	Gaps    []callstats.Gap `json:"gaps"`
	totals.Stored
	Sidecars []savedSidecar `json:"sidecars"`
	Inbound  inbound.Saved  `json:"inbound,omitzero"`

	Unrecorded []UnrecordedClient `json:"unrecorded,omitempty"`
	ServedHTTP []savedServer      `json:"served_http,omitempty"`
}

type savedServer struct {
	Workload callstats.Party `json:"workload"`
	Last     time.Time       `json:"last"`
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

// Checkpoint returns the state to save, or nil if it has not changed since the last checkpoint.
func (l *Ledger) Checkpoint(now time.Time) *Saved {
	if l.changes == l.savedChanges && !l.SidecarEnded {
		return nil
	}
	l.SidecarEnded = l.SidecarEnded && l.countHeldOfEnded(now)
	l.savedChanges = l.changes
	return l.saved(now)
}

// Close counts all held calls, and returns the state for the next agent.
func (l *Ledger) Close(now time.Time) *Saved {
	for _, list := range l.sidecars {
		for _, sc := range list {
			sc.logResumes = sc.clock + 1 // the entries of the held calls will not arrive
			l.countHeld(sc, now)
		}
	}
	return l.saved(now)
}

// saved returns the state in its serializable form. Held calls are left for the next agent to count.
func (l *Ledger) saved(now time.Time) *Saved {
	out := &Saved{Version: StateVersion, Since: l.since, Saved: now, Gaps: l.gaps, Inbound: l.Inbound.Save()}
	out.Unrecorded = slices.Collect(maps.Values(l.unrecorded))
	for to, last := range l.servedHTTP {
		out.ServedHTTP = append(out.ServedHTTP, savedServer{to, last})
	}
	out.Stored = l.Totals.Store(now)
	for _, list := range l.sidecars {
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

// Restore rebuilds the state from its saved form.
func (saved *Saved) Restore(limit int, now time.Time) *Ledger {
	s := New(limit, now)
	s.since, s.gaps, s.Inbound = saved.Since, saved.Gaps, inbound.NewLog(saved.Inbound)
	if now.Sub(saved.Saved) > minGap {
		s.gaps = append(s.gaps, callstats.Gap{From: saved.Saved.UTC(), To: now.UTC()})
	}
	for _, server := range saved.ServedHTTP {
		s.servedHTTP[server.Workload] = server.Last
	}
	for _, c := range saved.Unrecorded {
		s.unrecorded[c.Workload] = c
	}
	s.Totals.Load(&saved.Stored, saved.Saved, now)
	for _, one := range saved.Sidecars {
		sc := s.addSidecar(one.Pod, one.Started, now)
		s.awaited[sc] = true
		sc.inbound, sc.sent = one.Inbound, one.Sent
		sc.authenticated, sc.uptime, sc.seen, sc.flushes = one.Authenticated, one.Uptime, saved.Saved, 1
		for _, c := range one.Counters {
			counter := &counter{total: c.Total, uptime: one.Uptime, flush: 1}
			if c.Uptime > 0 {
				counter.uptime, counter.flush = c.Uptime-1, 0
			}
			sc.counters[c.ID] = counter
			s.chargeCounters(sc, 1)
		}
	}
	return s
}
