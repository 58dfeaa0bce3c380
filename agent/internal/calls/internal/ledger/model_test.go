package ledger

import (
	"cmp"
	"flag"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

var seeds = flag.Uint64("seeds", 100, "number of generated scenarios per model test")

// maxLogDelay is how late an access log entry may be and still reclassify its call.
const maxLogDelay = 1500 * time.Millisecond

// scenario is a generated history of calls, and the arrival of their reports. The model only counts the calls.
type scenario struct {
	rng     *rand.Rand
	isLossy bool // access log entries can be lost, repeated or arbitrarily late
	node    *testNode
	queues  []*queue
	events  []event

	made, noted map[cell]uint64
}

type event struct {
	at time.Duration
	do func()
}

func (s *scenario) schedule(at time.Duration, do func()) { s.events = append(s.events, event{at, do}) }
func (s *scenario) upTo(d time.Duration) time.Duration {
	return time.Duration(s.rng.Int64N(int64(d) + 1))
}
func (s *scenario) oneIn(n int) bool { return s.rng.IntN(n) == 0 }

func pick[T any](s *scenario, options ...T) T { return options[s.rng.IntN(len(options))] }

// addCall generates a call and its access log entry, and returns its counter.
func (s *scenario) addCall(pod string, end time.Duration) decode.Tags {
	path, owner := pick(s, "/a.B/Get", "/a.B/Put"), pick(s, "shop/old", "shop/new")
	k := pick(s,
		kind{Tags: decode.Tags{Path: path, Owner: owner, Code: "0"}},
		kind{Tags: decode.Tags{Path: path + noResponse, Owner: owner, Flags: "DR"}, isLate: s.oneIn(2)},
		kind{Tags: decode.Tags{Path: path, Owner: owner, Flags: "UR", Code: "14"}, isLate: s.oneIn(2)},
		kind{Tags: decode.Tags{Path: path + noResponse, Cluster: "empty", Flags: "DR"}, isLate: s.oneIn(2)},
		kind{Tags: decode.Tags{Path: path, Flags: "NR", Code: "12"}, service: pick(s, "", "shop/cart", "shop/pay")})
	s.made[k.cell(pod)]++
	if _, hasNote := k.note(); hasNote {
		copies, maxDelay := 1, maxLogDelay
		if s.isLossy {
			copies, maxDelay = s.rng.IntN(3), pick(s, maxLogDelay, time.Minute)
		}
		for range copies {
			s.noted[k.cell(pod)]++
			s.schedule(end+s.upTo(maxDelay), func() { s.node.log(pod, k) })
		}
	}
	return k.Tags
}

// addSidecar generates a sidecar that makes calls until it exits. Its flushes are delayed and repeated. After it
// reconnects, the new stream can overtake the old one.
func (s *scenario) addSidecar(pod string) {
	interval := pick(s, 200*time.Millisecond, time.Second, callstats.FlushInterval)
	exit, maxGap := s.upTo(time.Minute), pick(s, 200*time.Millisecond, 5*time.Second)
	counters, nextCall := map[decode.Tags]uint64{}, s.upTo(maxGap)
	for sent := time.Duration(0); sent <= exit; {
		q := &queue{Stream: Stream{Pod: pod}}
		s.queues = append(s.queues, q)
		read, maxDelay := time.Duration(0), s.upTo(callstats.FlushInterval)
		for reconnect := min(sent+s.upTo(pick(s, 5*time.Second, time.Minute)), exit); sent <= reconnect; {
			for sent += interval; nextCall <= sent; nextCall += s.upTo(maxGap) {
				counters[s.addCall(pod, nextCall)]++
			}
			f := newFlush(sent, counters)
			for range pick(s, 1, 1, 1, 2) {
				read = max(read, sent+s.upTo(maxDelay))
				s.schedule(read, func() { s.node.receive(q, f) })
			}
		}
		s.schedule(read, func() { s.node.disconnect(q) })
	}
}

func runScenario(seed uint64, isLossy bool) *scenario {
	s := &scenario{
		rng:     testseed.Rand(seed, 0),
		isLossy: isLossy,
		node:    newTestNode(),
		made:    map[cell]uint64{},
		noted:   map[cell]uint64{},
	}
	s.addSidecar("shop/web-0")
	s.addSidecar("shop/web-1")
	checkpoint := func() { s.node.Checkpoint(s.node.now) }
	for range 10 {
		s.schedule(s.upTo(time.Minute), checkpoint)
	}
	s.schedule(3*time.Minute, checkpoint)
	slices.SortStableFunc(s.events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
	for _, e := range s.events {
		s.node.at(e.at)
		e.do()
		for _, q := range s.queues {
			s.node.drain(q, false)
		}
	}
	return s
}

func compareTotals(t *testing.T, seed uint64, got, want map[cell]uint64) {
	t.Helper()
	all := maps.Clone(got)
	maps.Copy(all, want)
	for c := range all {
		if got[c] != want[c] {
			t.Errorf("seed %d: counted %d calls of %+v, want %d", seed, got[c], c, want[c])
		}
	}
}

func TestModelMatchesTotalsInAnyOrder(t *testing.T) {
	for seed := range *seeds {
		s := runScenario(seed, false)
		compareTotals(t, seed, s.node.counted(), s.made)
	}
}

// Entries have no ID, so a lost or repeated entry can misclassify a call of the same counter, but do no more.
func TestModelBoundsTheEffectOfFaultyLogs(t *testing.T) {
	byCounter := func(counts map[cell]uint64) map[cell]uint64 {
		sums := map[cell]uint64{}
		for c, n := range counts {
			c.status, c.service = "", ""
			sums[c] += n
		}
		return sums
	}
	for seed := range *seeds {
		s := runScenario(seed, true)
		got := s.node.counted()
		compareTotals(t, seed, byCounter(got), byCounter(s.made))
		for c, n := range got {
			if int64(n) < 0 { // the sums would hide that
				t.Errorf("seed %d: the total of %+v has underflowed", seed, c)
			}
			if (c.status == callstats.StatusDeadlineExceeded || c.service != "") && n > s.noted[c] {
				t.Errorf("seed %d: %d notes reclassified %d calls as %+v", seed, s.noted[c], n, c)
			}
		}
	}
}
