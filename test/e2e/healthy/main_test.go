//go:build integration

// Package healthy_test checks that no view reports a warning or a failure while a cluster is healthy.
//
// A seed generates a history of ordinary changes, which is played under steady calls and watches. The admin API is
// polled whenever the agent is ready, and the commands, the map, the Events and the route statuses are read after each
// step. The agent, the controller, the API server, the eBPF programs and Envoy are real. The test acts as the kubelet,
// the EndpointSlice controller and kube-proxy. A seed fixes the order of events, but not their timing.
package healthy_test

import (
	"flag"
	"fmt"
	"math"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var (
	seeds     = flag.Uint64("seeds", 2, "number of histories")
	firstSeed = flag.Uint64("seed", testseed.Offset()+1, "seed of the first history")
	maxSteps  = flag.Int("steps", math.MaxInt, "maximum number of steps to play of each history")
)

func TestMain(m *testing.M) { testbed.Main(m) }

func TestNoViewReportsAProblemInAHealthyHistory(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			h := generate(seed)
			h.steps = h.steps[:min(len(h.steps), *maxSteps)]
			t.Logf("repeat with -seed %d -seeds 1: %v", seed, h)
			w := newWorld(t, h)
			defer w.report()
			w.startWorkloads()
			w.readViews()
			for i, s := range h.steps {
				w.observer.beginStep(fmt.Sprintf("step %d (%v)", i+1, s))
				w.play(s)
				w.waitForCalls()
				w.readViews()
			}
			w.observer.beginStep("the end")
			w.waitForPredictions()
			w.waitForRenewals()
			w.waitForReports()
			w.readViews()
		})
	}
}

// report fails the test for each alarm.
func (w *world) report() {
	w.stopPolling()
	for _, a := range w.observer.allAlarms() {
		w.T.Errorf("false alarm: %v", a)
	}
	polls := w.observer.polls.Load()
	if polls == 0 {
		w.T.Error("the admin API was never polled")
	}
	w.T.Logf("%d polls of the admin API, %d calls, %d renewed watches, %d failed on purpose, %d failed otherwise",
		polls, w.tally.calls.Load(), w.tally.renewals.Load(), w.tally.intended.Load(), w.tally.unintended.Load())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
