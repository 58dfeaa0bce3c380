//go:build integration

// Package differential_test checks on generated histories that a sidecar is never worse than kube-proxy.
//
//	           ┌─▶ client ─▶ eBPF ─▶ sidecar ─┐
//	history ───┤                              ├─▶ the same pods ─▶ two outcomes ─▶ oracle
//	           └─▶ client ─▶ kube-proxy ──────┘
//
// The agent, the eBPF programs and Envoy are real. NAT rules stand in for kube-proxy, and a file for the API server.
package differential_test

import (
	"flag"
	"fmt"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var (
	seeds     = flag.Uint64("seeds", historiesPerNode, "number of histories")
	firstSeed = flag.Uint64("seed", testseed.Offset()+1, "seed of the first history")
)

func TestMain(m *testing.M) { testbed.Main(m) }

func TestSidecarIsNeverWorseThanKubeProxy(t *testing.T) {
	for seed, end := *firstSeed, *firstSeed+*seeds; seed < end; {
		node := nodeOf(seed)
		var histories []history
		for ; seed < end && nodeOf(seed) == node; seed++ {
			histories = append(histories, generate(seed))
		}
		t.Run(fmt.Sprint("node=", node), func(t *testing.T) {
			w := newWorld(t, histories)
			defer report(t, w)
			events := eventsOf(node)
			for i := range events {
				w.playRound(events, i)
			}
			w.checkSettings()
		})
	}
}

// report prints the histories that failed, and how often each exception applied.
func report(t *testing.T, w *world) {
	compared, excused := 0, map[string]int{}
	for _, p := range w.players {
		if p.journal.hasFailed() {
			t.Errorf("history of seed %d (repeat with -seed %[1]d -seeds 1):\n%v\n%s", p.seed, p.history, &p.journal)
		}
		compared += p.journal.addCounts(excused)
	}
	t.Logf("%6d pairs of calls compared", compared)
	for _, e := range exceptions {
		t.Logf("%6d excused: %s", excused[e.name], e.name)
	}
}
