package ledger

import (
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// noResponse is the response tag of a call that ended before the response headers.
const noResponse = "?0,-,-,-,-"

var (
	canceled = kind{Tags: decode.Tags{Path: "/a.B/C" + noResponse, Flags: "DR", Owner: "shop/b"}}
	timedOut = kind{Tags: canceled.Tags, isLate: true}
)

func canceledFlush(sent time.Duration, total int) *decode.Flush {
	return newFlush(sent, map[decode.Tags]uint64{canceled.Tags: uint64(total)})
}

func (n *testNode) expect(t *testing.T, k kind, want uint64) {
	t.Helper()
	if got := n.counted(); got[k.cell("")] != want {
		t.Errorf("got %v, want %d of %v", got, want, k.cell(""))
	}
}

func TestLatencyOfLateCallsIsReclassifiedWithThem(t *testing.T) {
	n, f := newTestNode(), canceledFlush(0, 3)
	f.Latencies = []decode.Histogram{{ID: f.Counters[0].ID}}
	for _, d := range []time.Duration{9 * time.Millisecond, 999 * time.Millisecond, 999 * time.Millisecond} {
		f.Latencies[0].Observe(d)
	}
	n.log("", timedOut) // before the first flush
	n.receive(&queue{}, f)
	n.log("", timedOut)
	n.Close(n.now)
	durations := map[string]*callstats.Latency{}
	for key, l := range n.Totals.Snapshot().Histograms {
		durations[key.Status] = &l
	}
	if got := durations[callstats.StatusDeadlineExceeded]; got.Count() != 2 || got.Seconds < 1.99 {
		t.Errorf("DEADLINE_EXCEEDED has the latency %v, want two calls of 1s", got)
	}
	if got := durations[callstats.StatusCancelled]; got.Count() != 1 || got.Seconds > 0.02 {
		t.Errorf("CANCELLED has the latency %v, want one call of 10ms", got)
	}
}

// After a stall, the agent reads several flushes at once. Their access log entries arrive before, between or after them.
func TestLateCallsInABacklogAreReclassified(t *testing.T) {
	const backlog = 4
	const resumed = backlog * callstats.FlushInterval
	for logAfter := range backlog + 1 {
		n, q := newTestNode(), &queue{}
		for i := range backlog + 1 {
			if i == logAfter {
				for range backlog {
					n.at(resumed).log("", timedOut)
				}
			}
			sent := time.Duration(i+1) * callstats.FlushInterval
			n.at(max(sent, resumed)).receive(q, canceledFlush(sent, 3*min(i+1, backlog)))
		}
		n.expect(t, timedOut, backlog)
		n.expect(t, canceled, 2*backlog)
	}
}

// When a Job ends, its sidecar sends its last access log entries after its last totals.
func TestDeadlinesOfTheLastCallsCount(t *testing.T) {
	n, q := newTestNode(), &queue{}
	n.receive(q, canceledFlush(0, 2))
	n.disconnect(q)
	n.at(time.Second).log("", timedOut)
	n.Checkpoint(n.now)
	n.log("", timedOut)
	n.Checkpoint(n.now.Add(time.Minute))
	n.expect(t, timedOut, 2)
	if n.SidecarEnded {
		t.Error("the ledger still waits for notes")
	}
}

func TestUnknownOwnerMatchesAnyOwner(t *testing.T) {
	unknown := timedOut
	unknown.Owner = ""
	for counter, note := range map[kind]kind{timedOut: unknown, unknown: timedOut} {
		n := newTestNode()
		n.receive(&queue{}, newFlush(0, map[decode.Tags]uint64{counter.Tags: 2}))
		n.log("", note)
		n.Close(n.now)
		n.expect(t, counter, 1)
	}
}

func TestEntryWithoutACounterExpires(t *testing.T) {
	n, q := newTestNode(), &queue{}
	n.log("", timedOut)
	for at := time.Second; at < time.Minute; at += time.Second {
		n.at(at).receive(q, canceledFlush(at, int(at/(40*time.Second))))
	}
	n.expect(t, canceled, 1)
}

func TestFrequentFlushesHoldFewBatches(t *testing.T) {
	n, q := newTestNode(), &queue{}
	for i := range 10_000 {
		at := time.Duration(i) * time.Millisecond
		n.at(at).receive(q, canceledFlush(at, i+1))
	}
	c, counted := n.sidecars[""][0].counters[canceled.CounterID()], n.counted()[canceled.cell("")]
	if len(c.held) > maxHeld || counted < 8000 || counted+c.heldCount() != 10_000 {
		t.Errorf("%d calls are counted, and %d are held in %d batches", counted, c.heldCount(), len(c.held))
	}
}
