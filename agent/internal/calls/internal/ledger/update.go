package ledger

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/inbound"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/counterlog"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Update is a flush that is being counted.
type Update struct {
	decode.Flush

	// Lookups, which the caller completes between Begin and Commit. Begin sets Missing, and the keys of Unready and Clusters.
	Missing   []int                                         // the indexes of the counters to attribute
	Found     map[uint64]*totals.Attribution                // their series, by counter ID
	Unready   map[string]bool                               // whether a Service has no ready endpoint
	Clusters  map[decode.TCPCluster]callstats.ConnectionKey // the destinations of connections
	Denied    map[decode.TCPCluster]bool                    // whether a policy denies the unanswered tunnels
	Described map[uint64]bool                               // whether a method's descriptor says that it streams, by counter ID

	// These fields are set for a sidecar that logs its counters.
	LoggedInbound []inbound.Counter // with Added set
	IsIncomplete  bool              // entries may be missing, or cannot be counted
	undercounts   bool              // entries may be missing
	logged        map[uint64]uint64 // the increases of counters and connections, by ID

	sender *sidecar
}

// Result is what a flush has added.
type Result struct {
	Outbound    uint64                 // the number of new calls
	Beyond      uint64                 // the calls counted under [callstats.MethodOther] because of a limit
	Untimed     uint64                 // the calls of the previous flush that turned out to have no histogram
	Used        map[totals.RowKey]bool // the methods that an authenticated sidecar called for the first time today
	Served      map[string]bool        // the revisions (NAMESPACE/NAME) that completed new calls with OK
	Called      map[string]string      // the namespaces that new calls have reached, by cluster
	OpenStreams map[string]uint32      // by cluster
	Waiting     []string               // the paths of calls that were open without a cluster
}

// Begin starts to count a stream's oldest uncounted flush. ends is set if the stream has closed. takeLogged is nil unless
// the sidecar logs its counters.
//
// An update must be passed to [Ledger.Commit], but other streams can use the ledger meanwhile. Without an update, the
// flush is obsolete, or else must be retried because its sender is still unclear.
func (l *Ledger) Begin(
	st *Stream, received *decode.Flush, ends bool, takeLogged func() []*counterlog.Table, now time.Time,
) (u *Update, obsolete bool) {
	sc, obsolete := l.find(st, received, ends, now)
	if sc == nil {
		return nil, obsolete
	}
	sc.isUpdating = true
	u = &Update{Flush: *received, sender: sc}
	if takeLogged != nil {
		l.mergeLogged(u, st, takeLogged())
		st.LastFlush = received
	}
	for i := range u.Counters {
		if sc.needsAttribution(&u.Counters[i], now) {
			u.Missing = append(u.Missing, i)
		}
	}
	u.Clusters, u.Unready = sc.unresolvedClusters(u), l.unreached(sc, u)
	return u, false
}

// Commit counts an update's calls and connections. At the series limit, it first evicts the rows that isDead selects.
func (l *Ledger) Commit(u *Update, isDead func(totals.Subjects) bool, now time.Time) Result {
	u.sender.isUpdating = false
	l.Totals.SetEviction(isDead, now)
	defer l.Totals.SetEviction(nil, time.Time{})
	l.addConnections(u.sender, u, now)
	return l.addCalls(u.sender, u, now)
}
