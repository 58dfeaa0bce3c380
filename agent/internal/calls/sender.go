package calls

import (
	"cmp"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Reports do not identify their process, and a pod can have two Envoys that started in the same second. An Envoy sends
// on one stream at a time, but an agent that has hung reads the streams that were abandoned meanwhile in any order. So
// streams are compared by when their flushes were sent, not by when they arrived.

// streamSilence is the idle time after which a stream is considered closed.
const streamSilence = 2*callstats.FlushInterval + time.Second

// find returns the sidecar that sent a flush on the stream. It returns nil while that is unclear, and also if the flush
// is obsolete because later totals of its sidecar have been counted.
func (s *state) find(st *stream, f *flush, ends bool, now time.Time) (sender *sidecar, obsolete bool) {
	var free, taken *sidecar
	for _, sc := range s.sidecars[st.caller.pod] {
		switch {
		case sc.stream == st:
			sc.authenticated = st.caller.authenticated
			return sc, false
		case sc.authenticated && !st.caller.authenticated, sc.started-f.started > 1, f.started-sc.started > 1: // seconds are rounded
		case sc.stream != nil && (sc.authenticated != st.caller.authenticated || sc.overlaps(st)):
		case sc.stream != nil:
			taken = sc
		case free == nil || sc.countFallen(f) < free.countFallen(f):
			free = sc
		}
	}
	switch sender = cmp.Or(free, taken); {
	case sender == nil:
		sender = s.addSidecar(st.caller.pod, f.started)
	case sender.isJoining:
		return nil, false
	case sender.isAheadOf(st, now):
		return nil, ends // if the stream belongs to another Envoy, its next flush shows that
	case sender == taken && !ends && now.Sub(f.at) <= streamSilence:
		return nil, false // the other stream may still be in use
	}
	sender.stream, sender.authenticated = st, st.caller.authenticated
	return sender, false
}

// overlaps reports whether a connected sidecar's stream and another one were in use at the same time.
func (sc *sidecar) overlaps(st *stream) bool {
	return sc.sent >= st.firstSent && st.lastSent >= sc.stream.firstSent
}

// isAheadOf reports whether the sidecar's last counted flush is newer than all of a stream's. A time in the future says
// nothing about the order: the node's clock was set back.
func (sc *sidecar) isAheadOf(st *stream, now time.Time) bool {
	return st.lastSent < sc.sent && sc.sent <= now.UnixMilli()
}

// countFallen returns the number of counters whose total decreased in the flush.
func (sc *sidecar) countFallen(f *flush) (n int) {
	for i := range f.counters {
		if c := sc.counters[f.counters[i].id]; c != nil && f.counters[i].total < c.total {
			n++
		}
	}
	return n
}
