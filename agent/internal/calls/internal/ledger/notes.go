package ledger

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Note is what an access log entry adds to its call's counter: why the caller ended the call, or its destination.
type Note struct {
	call   uint64      // hash of the path, the cluster, and the status that the counter shows
	owner  uint64      // hash of the owner's NAMESPACE/NAME; 0 if it is unknown, which matches any owner
	target RouteTarget // set if the call was not late, but a route failed it
	// outcome is one of notedOutcomes. It is zero for a call that exceeded its deadline, or that a route failed.
	outcome decode.Outcome
}

// notedOutcomes are the outcomes that a note can give to a call.
var notedOutcomes = []decode.Outcome{decode.StreamDeadline, decode.StreamCanceled, decode.Abandoned}

// RouteTarget is the destination of a call that a route failed.
type RouteTarget struct {
	Service, Workload string // as in a row; the workload is in the Service's namespace, and may be empty
	Method            string // empty unless the method is known to exist
}

// TimeoutNote returns the note for a call that exceeded its deadline, but is counted with another status.
func TimeoutNote(c *decode.Call, callee callstats.Party) Note {
	owner := ""
	if callee.Revision != "" {
		owner = callee.Namespace + "/" + callee.Revision
	}
	return noteOf(c.CountedPath(), c.Cluster, c.Counted.Status, owner)
}

// OutcomeNote returns the note for a call with [decode.StreamDeadline], [decode.StreamCanceled] or [decode.Abandoned].
func OutcomeNote(c *decode.Call, callee callstats.Party, outcome decode.Outcome) Note {
	return TimeoutNote(c, callee).with(outcome)
}

func (n Note) with(outcome decode.Outcome) Note {
	n.outcome = outcome
	return n
}

// RouteFailureNote returns the note for a call that a route failed.
func RouteFailureNote(c *decode.Call, target RouteTarget) Note {
	note := noteOf(c.CountedPath(), "", c.Status, "")
	note.target = target
	return note
}

func noteOf(path, cluster, status, owner string) Note {
	key := Note{call: decode.Hash(decode.WithoutQuery(path), cluster, status)}
	if owner != "" {
		key.owner = decode.Hash(owner)
	}
	return key
}

// noteCounts counts the calls with each note.
type noteCounts map[Note]uint64

// with returns l, which may be nil, with n more calls. Callers can invent paths, so the number of keys is limited.
func (l noteCounts) with(key Note, n uint64) noteCounts {
	const maxKeys = 1 << 10
	if l == nil {
		l = noteCounts{}
	}
	if _, ok := l[key]; ok || len(l) < maxKeys {
		l[key] += n
	}
	return l
}

// noteTime is the minimum time that an access log entry waits for its call. It covers the wait for the next flush,
// a delay of that flush, and holdTime rounded up to another flush.
const noteTime = 3 * callstats.FlushInterval

// pendingNotes are a sidecar's notes that wait for their calls.
type pendingNotes struct {
	current, previous noteCounts
	since             time.Duration // the start of current, on [sidecar.clock]
}

func (p *pendingNotes) add(note Note, n uint64) { p.current = p.current.with(note, n) }

// expire drops the previous notes once all of them have waited for noteTime.
func (p *pendingNotes) expire(clock time.Duration) {
	if clock-p.since >= noteTime {
		*p = pendingNotes{previous: p.current, since: clock}
	}
}

// takeTimeouts removes up to limit of the noted calls that match a counter's key, oldest first, and returns their number.
func (p *pendingNotes) takeTimeouts(key Note, limit uint64) (taken uint64) {
	for _, late := range []noteCounts{p.previous, p.current} {
		take := func(k Note) {
			if n := min(late[k], limit-taken); n > 0 {
				late[k] -= n
				taken += n
			}
		}
		take(key)
		if key.owner != 0 {
			take(Note{call: key.call, outcome: key.outcome})
			continue
		}
		for k := range late {
			if k.call == key.call && k.target == key.target && k.outcome == key.outcome {
				take(k)
			}
		}
	}
	return taken
}

// takeTargets is like takeTimeouts for route failures, and returns their numbers by destination.
func (p *pendingNotes) takeTargets(key Note, limit uint64) map[RouteTarget]uint64 {
	taken := map[RouteTarget]uint64{}
	for _, notes := range []noteCounts{p.previous, p.current} {
		for note, n := range notes {
			if n = min(n, limit); n > 0 && note.call == key.call && note.target.Service != "" {
				notes[note] -= n
				taken[note.target] += n
				limit -= n
			}
		}
	}
	return taken
}
