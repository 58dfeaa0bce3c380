//go:build integration

package peer

import (
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
)

// The limits that the tests check.
const (
	simColdStart = 30 * time.Second // until everything is known
	simCollects  = 1.05             // for each owner
	simCalls     = 50               // for each agent and minute in steady churn
)

// simulate runs all phases of a cluster, reports each as it ends, and checks the limits.
func simulate(t *testing.T, size simSize, report func(simRow)) {
	bubble.Run(t, func(t *testing.T) {
		c := newSimCluster(size)
		pods := 0
		for _, o := range c.current() {
			pods += len(o.hosted.Load().view.Pods)
		}
		defer t.Logf("%d nodes, %d pods, %d owners", size.nodes, pods, size.owners)
		go c.watch(t.Context())
		var rows []simRow
		step := func(r simRow) {
			rows = append(rows, r)
			report(r)
		}
		step(c.coldStart(t, 5*time.Second))

		c.mark()
		begun := time.Now()
		time.Sleep(2 * time.Minute)
		step(c.row("nothing happens", nil, begun, 0))

		c.mark()
		begun = time.Now()
		came := c.churn(3 * time.Minute)
		took := time.Since(begun)
		c.awaitKnown(t, time.Now())
		r := c.row("100 owners a minute", came, begun, 0)
		r.lasted = took.Minutes()
		step(r)

		c.mark()
		begun = time.Now()
		known := c.rollout(t, 3)
		step(c.row("rollout of a tenth", nil, begun, known))

		c.mark()
		begun = time.Now()
		c.loseZone(0)
		came = c.churn(time.Minute)
		c.awaitKnown(t, begun)
		step(c.row("a zone is lost, 100 owners a minute", came, begun, 0))

		c.mu.RLock()
		agents := slices.Clone(c.running)
		c.mu.RUnlock()
		for _, a := range agents {
			a.end(false, nil)
		}
		time.Sleep(time.Minute) // timers
		checkSimulation(t, rows)
	})
}

func checkSimulation(t *testing.T, rows []simRow) {
	t.Helper()
	if len(rows) != 5 {
		t.Fatalf("%d phases", len(rows))
	}
	owners := rows[0].owners // at the start
	for _, r := range rows {
		// The owners of a lost agent are collected once more at most.
		if most := float64(r.owners)*simCollects + float64(owners)*(simCollects-1); r.collects < r.owners || r.phase != "cold start" && float64(r.collects) > most {
			t.Errorf("%s: %d collects of %d owners", r.phase, r.collects, r.owners)
		}
		switch r.phase {
		case "cold start":
			if float64(r.collects) > float64(r.owners)*simCollects {
				t.Errorf("%s: %d collects of %d owners", r.phase, r.collects, r.owners)
			}
			if r.known > simColdStart {
				t.Errorf("%s: everything is known after %v, want %v at most", r.phase, r.known, simColdStart)
			}
		case "100 owners a minute":
			if most := r.calls.most / r.lasted; most > simCalls {
				t.Errorf("%s: an agent made %.0f calls a minute, want %d at most", r.phase, most, simCalls)
			}
		}
	}
}

func TestClusterOf100NodesCollectsEachOwnerOnce(t *testing.T) {
	simulate(t, simSize{nodes: 100, owners: 1000, replicas: 4}, func(r simRow) { t.Log(r) })
}

func TestClusterOf300NodesCollectsEachOwnerOnce(t *testing.T) {
	simulate(t, simSize{nodes: 300, owners: 300, replicas: 4}, func(r simRow) { t.Log(r) })
}
