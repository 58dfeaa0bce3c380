package calls

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// heldCounter is a sidecar with one counter whose calls are held.
type heldCounter struct {
	*state
	sc    *sidecar
	start time.Time
	tags  tags
	key   lateKey // explains one of its calls
}

func newHeldCounter(isUnrouted bool) *heldCounter {
	h := &heldCounter{start: time.Unix(1e9, 0)}
	h.state = newState(DefaultSeries, h.start)
	h.sc = h.addSidecar("shop/a", h.start.Unix())
	h.sc.stream = &stream{}
	h.tags = tags{path: "/a.B/C", flags: "DR", owner: "shop/b"}
	h.key = lateKeyOf("/a.B/C", "", callstats.StatusCancelled, "shop/b")
	if isUnrouted {
		h.tags = tags{path: "/a.B/C", flags: "NR", code: "12"}
		h.key = lateKeyOf("/a.B/C", "", callstats.StatusUnimplemented, "")
		h.key.target.service = "shop/b"
	}
	return h
}

func (h *heldCounter) log(read time.Duration) { h.noteLate("shop/a", h.key, h.start.Add(read)) }

func (h *heldCounter) flush(total uint64, sent, read time.Duration) {
	r := reported{tags: h.tags, id: h.tags.id(), total: total}
	f := &flush{started: h.start.Unix(), sent: h.start.Add(sent).UnixMilli(), counters: []reported{r}}
	found := map[uint64]*joined{r.id: {row: rowKey{method: "a.B/C"}, outcome: outcomeOf(&r.tags)}}
	h.add(h.sc, f, found, nil, h.start.Add(read))
}

// counted returns the numbers of calls that were reclassified (true), and that were not (false).
func (h *heldCounter) counted() map[bool]uint64 {
	counts := map[bool]uint64{}
	for key, r := range h.rows {
		for _, o := range r.outcomes {
			if o.total > 0 {
				counts[o.status == callstats.StatusDeadlineExceeded || key.service != ""] += o.total
			}
		}
	}
	return counts
}

// deliverRandomCalls delays flushes and access log entries independently. It returns the expected result of counted.
func (h *heldCounter) deliverRandomCalls(rng *rand.Rand, interval time.Duration) map[bool]uint64 {
	type delivery struct {
		at time.Duration
		do func()
	}
	upTo := func(d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(d))) }
	var deliveries []delivery
	var lastRead time.Duration
	made, maxDelay := map[bool]uint64{}, 1+upTo(callstats.FlushInterval)
	for sent := interval; sent < 80*time.Second; sent += interval {
		for sent < time.Minute && upTo(interval+callstats.FlushInterval) < interval {
			isExplained := rng.IntN(3) > 0
			made[isExplained]++
			if read := sent - upTo(interval) + upTo(1500*time.Millisecond); isExplained {
				deliveries = append(deliveries, delivery{read, func() { h.log(read) }})
			}
		}
		total, read := made[true]+made[false], max(lastRead, sent+upTo(maxDelay))
		deliveries = append(deliveries, delivery{read, func() { h.flush(total, sent, read) }})
		lastRead = read
	}
	slices.SortStableFunc(deliveries, func(a, b delivery) int { return cmp.Compare(a.at, b.at) })
	for _, d := range deliveries {
		d.do()
	}
	return made
}

func TestHeldCallsMatchTheirEntriesInAnyOrder(t *testing.T) {
	for name, isUnrouted := range map[string]bool{"timeouts": false, "route failures": true} {
		for _, interval := range []time.Duration{200 * time.Millisecond, time.Second, callstats.FlushInterval} {
			t.Run(fmt.Sprintf("%s, flushed every %v", name, interval), func(t *testing.T) {
				for seed := range uint64(100) {
					h := newHeldCounter(isUnrouted)
					want := h.deliverRandomCalls(rand.New(rand.NewPCG(seed, 0)), interval)
					if got := h.counted(); !maps.Equal(got, want) {
						t.Errorf("seed %d: reclassified %v, want %v", seed, got, want)
					}
				}
			})
		}
	}
}

func TestEntryWithoutACounterExpires(t *testing.T) {
	h := newHeldCounter(false)
	h.log(0)
	for at := time.Second; at < time.Minute; at += time.Second {
		h.flush(uint64(at/(40*time.Second)), at, at)
	}
	if got := h.counted(); got[true] != 0 || got[false] != 1 {
		t.Errorf("reclassified %v, want one canceled call", got)
	}
}

func TestFrequentFlushesHoldFewBatches(t *testing.T) {
	h := newHeldCounter(false)
	for i := range 10_000 {
		at := time.Duration(i) * time.Millisecond
		h.flush(uint64(i+1), at, at)
	}
	c := h.sc.counters[h.tags.id()]
	if counted := h.counted()[false]; len(c.held) > maxHeld || counted < 8000 || counted+c.heldCount() != 10_000 {
		t.Errorf("%d calls are counted, and %d are held in %d batches", counted, c.heldCount(), len(c.held))
	}
}
