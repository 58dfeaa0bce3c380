package ledger

import (
	"cmp"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Reports do not identify their process, and a pod can have two Envoys that started in the same second. An Envoy sends
// on one stream at a time, but an agent that has hung reads the streams that were abandoned meanwhile in any order. So
// streams are compared by when their flushes were sent, not by when they arrived.

// streamSilence is the idle time after which a stream is considered closed.
const streamSilence = 2*callstats.FlushInterval + time.Second

// Stream is a metrics stream. Only the goroutine that reads the stream may change it, or pass it to the ledger.
type Stream struct {
	Pod           string // "namespace/name"; empty if the pod is not on this node
	Authenticated bool
	LastFlush     *decode.Flush // the last counted flush, if the sidecar logs its counters; set by the ledger

	firstSent, lastSent int64 // when the first and the latest flush were sent
}

// Received must be called for each flush when it arrives, even if it cannot be counted yet.
func (st *Stream) Received(f *decode.Flush) {
	if st.firstSent == 0 {
		st.firstSent = f.Sent
	}
	st.lastSent = f.Sent
}

// find returns the sidecar that sent a flush on the stream. It returns nil while that is unclear, and also if the flush
// is obsolete because later totals of its sidecar have been counted.
func (l *Ledger) find(st *Stream, f *decode.Flush, ends bool, now time.Time) (sender *sidecar, obsolete bool) {
	var free, taken *sidecar
	for _, sc := range l.sidecars[st.Pod] {
		switch {
		case sc.stream == st:
			sc.authenticated = st.Authenticated
			return sc, false
		case sc.authenticated && !st.Authenticated, sc.started-f.Started > 1, f.Started-sc.started > 1: // seconds are rounded
		case sc.stream != nil && (sc.authenticated != st.Authenticated || sc.overlaps(st)):
		case sc.stream != nil:
			taken = sc
		case free == nil || sc.countFallen(f) < free.countFallen(f):
			free = sc
		}
	}
	switch sender = cmp.Or(free, taken); {
	case sender == nil:
		sender = l.addSidecar(st.Pod, f.Started, now)
	case sender.isUpdating:
		return nil, false
	case sender.isAheadOf(st, now):
		return nil, ends // if the stream belongs to another Envoy, its next flush shows that
	case sender == taken && !ends && now.Sub(f.At) <= streamSilence:
		return nil, false // the other stream may still be in use
	}
	sender.stream, sender.authenticated = st, st.Authenticated
	return sender, false
}

// overlaps reports whether a connected sidecar's stream and another one were in use at the same time.
func (sc *sidecar) overlaps(st *Stream) bool {
	return sc.sent >= st.firstSent && st.lastSent >= sc.stream.firstSent
}

// isAheadOf reports whether the sidecar's last counted flush is newer than all of a stream's. A time in the future says
// nothing about the order: the node's clock was set back.
func (sc *sidecar) isAheadOf(st *Stream, now time.Time) bool {
	return st.lastSent < sc.sent && sc.sent <= now.UnixMilli()
}

// countFallen returns the number of counters whose total decreased in the flush.
func (sc *sidecar) countFallen(f *decode.Flush) (n int) {
	for i := range f.Counters {
		if c := sc.counters[f.Counters[i].ID]; c != nil && f.Counters[i].Total < c.total {
			n++
		}
	}
	return n
}
