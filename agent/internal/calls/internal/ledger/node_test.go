package ledger

import (
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

const testSeries = 5000

var epoch = time.Unix(1e9, 0)

// kind is the truth about a call, of which its counter shows only the tags.
type kind struct {
	decode.Tags
	isLate  bool
	service string // the destination, if a route failed the call
}

// note returns the note from the call's access log entry, if it has one.
func (k kind) note() (Note, bool) {
	c := &decode.Call{Path: k.Path, Cluster: k.Cluster, Counted: k.Outcome(), Status: k.Outcome().Status}
	if k.service != "" {
		return RouteFailureNote(c, RouteTarget{Service: k.service}), true
	}
	namespace, revision, _ := strings.Cut(k.Owner, "/")
	return TimeoutNote(c, callstats.Party{Namespace: namespace, Revision: revision}), k.isLate
}

// cell identifies a total.
type cell struct{ pod, owner, path, flags, status, service string }

// cell returns the total in which a pod's call belongs.
func (k kind) cell(pod string) cell {
	c := cell{pod, k.Owner, k.Path, k.Flags, k.Outcome().Status, k.service}
	if k.isLate {
		c.status = callstats.StatusDeadlineExceeded
	}
	return c
}

// newFlush returns a flush of a sidecar that started at the epoch.
func newFlush(sent time.Duration, counters map[decode.Tags]uint64) *decode.Flush {
	f := &decode.Flush{Started: epoch.Unix(), Uptime: int64(sent.Seconds()), Sent: epoch.Add(sent).UnixMilli()}
	for t, total := range counters {
		f.Counters = append(f.Counters, decode.Counter{Tags: t, ID: t.CounterID(), Total: total})
	}
	return f
}

// queue is a stream with its uncounted flushes.
type queue struct {
	Stream
	waiting []*decode.Flush
}

// testNode drives a ledger as the receiver does.
type testNode struct {
	*Ledger
	now time.Time
}

func newTestNode() *testNode { return &testNode{New(testSeries, epoch), epoch} }

func (n *testNode) at(d time.Duration) *testNode {
	n.now = epoch.Add(d)
	return n
}

func (n *testNode) log(pod string, k kind) {
	note, _ := k.note()
	n.AddNote(pod, note, n.now)
}

func (n *testNode) receive(q *queue, f *decode.Flush) {
	f = new(*f)
	f.At = n.now
	q.Received(f)
	q.waiting = append(q.waiting, f)
	n.drain(q, false)
}

func (n *testNode) disconnect(q *queue) {
	n.drain(q, true)
	n.Detach(&q.Stream)
}

func (n *testNode) drain(q *queue, ends bool) {
	for ; len(q.waiting) > 0; q.waiting = q.waiting[1:] {
		u, obsolete := n.Begin(&q.Stream, q.waiting[0], ends, nil, n.now)
		if obsolete {
			continue
		} else if u == nil {
			return
		}
		u.Found = map[uint64]*totals.Attribution{}
		for _, i := range u.Missing {
			c := &u.Counters[i]
			row := totals.RowKey{Caller: callstats.Party{Namespace: q.Pod}, Callee: callstats.Party{Revision: c.Owner}, Method: c.Path}
			u.Found[c.ID] = &totals.Attribution{Row: row, Outcome: c.Outcome()}
		}
		n.Commit(u, nil, n.now)
	}
}

func (n *testNode) counted() map[cell]uint64 {
	counts := map[cell]uint64{}
	for k, calls := range n.Totals.Snapshot().Calls {
		if calls > 0 {
			counts[cell{k.Caller.Namespace, k.Callee.Revision, k.Method, k.Flags, k.Status, k.Service}] = calls
		}
	}
	return counts
}
