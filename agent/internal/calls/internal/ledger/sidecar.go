package ledger

import (
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/inbound"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	// maxNamespaceCounters limits the counters that are tracked for the sidecars of a namespace, and maxCounters for
	// all sidecars. Evicting a counter would count its calls twice, so one namespace can use only half of the table.
	maxNamespaceCounters = 128 << 10
	maxCounters          = 2 * maxNamespaceCounters
	// maxNamespaceInbound and maxInbound are the same for the counters of received calls.
	maxNamespaceInbound = 256 << 10
	maxInbound          = 2 * maxNamespaceInbound
	// forgetAfter is how long a counter is tracked after the sidecar stops reporting it. Envoy has evicted it by then.
	forgetAfter = 4 * callstats.EvictionInterval
	// maxSidecars limits the Envoy processes tracked per pod. maxUnknown limits those that belong to no pod on this
	// node.
	maxSidecars, maxUnknown = 8, 256
	// reattributeAfter is the interval at which a provisionally attributed counter is attributed again.
	reattributeAfter = 10 * time.Second
	// maxMissed is the gap, in flush intervals, beyond which flushes are considered missed.
	maxMissed = 2
)

// sidecar is the state of one Envoy process. A restarted Envoy in the same pod is a different sidecar.
type sidecar struct {
	pod              string // as in Stream
	authenticated    bool
	started          int64   // in Unix seconds; 0 if unknown
	uptime           int64   // as of the last flush
	sent             int64   // when the last flush was sent; 0 if unknown
	isUpdating       bool    // a flush is between Begin and Commit, so no other stream may take over
	isRegular        bool    // it has flushed at the usual interval, which another bootstrap can change
	stream           *Stream // its metrics stream; nil if disconnected
	flushes          uint32  // number of flushes that were counted
	counters         map[uint64]*counter
	seen             time.Time // when its last flush was counted
	undercounted     time.Time // when calls may last have been lost
	undercountReason string    // the cause of that loss
	untimed          time.Time // when calls last had no histogram
	// clock advances with each flush, by at most one flush interval, so that a stall does not expire the notes.
	clock time.Duration
	// logResumes is the time on that clock until which calls can lack their notes, because the agent was down.
	logResumes time.Duration
	notes      pendingNotes
	streams    map[uint64]bool // by [decode.Tags.MethodID]; see learnStreams

	clusters  map[decode.TCPCluster]activeCluster
	fallbacks callstats.Fallbacks // since this agent started counting

	inbound    inbound.Totals
	handshakes map[inbound.Handshake]uint64 // failed handshakes, as of the last flush
}

func (sc *sidecar) namespace() string {
	namespace, _, _ := strings.Cut(sc.pod, "/")
	return namespace
}

// counter tracks one counter of a sidecar.
type counter struct {
	total        uint64         // as of the last flush that included the counter
	uptime       int64          // as of that flush
	flush        uint32         // that flush's number
	series       *totals.Series // the series that its calls are added to; nil if not attributed since the agent started
	attributedAt time.Time      // zero unless the attribution was provisional
	held         []heldCalls    // oldest first
	note         Note           // matches the notes of its calls
	isStream     bool           // as of its last new calls
	isUnrouted   bool           // a route may have failed its calls, which are then held too
	isOpen       bool           // counts open calls, and has no outcome
	usedOn       int32          // the last day on which its calls were considered for Result.Used
	untimed      uint64         // the new calls of its last flush, if that had no latency for them
	// unreadyAt is the last time that the Service had no ready endpoint. It is only set for calls that were not sent to
	// a pod's address.
	unreadyAt time.Time
}

// isHeld reports whether an attributed counter's new calls wait for their access log entries.
func (c *counter) isHeld() bool { return c.isUnrouted || c.series.MayBeDeadline() }

// needsAttribution reports whether a counter's new calls still need to be attributed to a series, or to the call history.
func (sc *sidecar) needsAttribution(r *decode.Counter, now time.Time) bool {
	c := sc.counters[r.ID]
	switch {
	case c == nil:
		return true
	case c.total == r.Total && c.flush == sc.flushes:
		return false // no new calls
	}
	return c.series == nil && !r.IsOpen || sc.authenticated && c.usedOn != dayOf(now) ||
		!c.attributedAt.IsZero() && now.Sub(c.attributedAt) > reattributeAfter
}

func dayOf(t time.Time) int32 { return int32(t.Unix() / int64(24*time.Hour/time.Second)) }

// added returns each counter's increase since the previous flush, in the order of u.Counters.
func (sc *sidecar) added(u *Update, since time.Time) []uint64 {
	timed := u.CountTimed()
	calls := make([]uint64, len(u.Counters))
	for i := range u.Counters {
		r := &u.Counters[i]
		calls[i] = sc.increase(u, r.ID, r.Total, timed[r.ID], since)
	}
	return calls
}

// increase returns a counter's increase since the previous flush. timed is its number of latency samples.
//
// Envoy omits a counter from its flushes after one idle eviction interval, and evicts it after two. So a counter that
// reappears either continues from its last total or restarted at 0. The flush's latency samples tell the two apart.
func (sc *sidecar) increase(u *Update, id, total, timed uint64, since time.Time) uint64 {
	if n, ok := u.logged[id]; ok {
		return n
	}
	// If the sidecar predates the totals, its earlier calls were counted by an agent whose state is lost.
	before := sc.flushes == 0 && sc.started != 0 && sc.started < since.Unix()
	missed := u.Uptime-sc.uptime > maxMissed*int64(callstats.FlushInterval/time.Second)
	c := sc.counters[id]
	switch {
	case c == nil && before:
		return min(total, timed)
	case c == nil || total < c.total:
		return total
	case c.flush != sc.flushes && (total == c.total || total-c.total < timed || c.wasEvicted(u, missed)):
		return total
	case c.flush == sc.flushes && missed && total-c.total+(c.total+1)/2 < timed:
		// The counter was evicted and restarted between two received flushes. The histogram can include a few more
		// calls than the counter, because Envoy reads them at slightly different times.
		return total
	}
	return total - c.total
}

// span returns the period over which a flush's new calls were made.
func (sc *sidecar) span(u *Update, since, now time.Time) time.Duration {
	switch {
	case sc.flushes > 0:
		return now.Sub(sc.seen)
	case sc.started != 0 && sc.started < since.Unix():
		return callstats.FlushInterval // see increase
	}
	return time.Duration(u.Uptime) * time.Second
}

// wasEvicted reports whether Envoy has certainly evicted the counter before it reappeared.
func (c *counter) wasEvicted(u *Update, missed bool) bool {
	return !missed && u.Uptime-c.uptime > int64((callstats.EvictionInterval+callstats.FlushInterval/2)/time.Second)
}
