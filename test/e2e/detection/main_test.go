//go:build integration

// Package detection_test checks on generated histories that detection harms no connection to an unmarked port, and
// load-balances the clients that keep calling.
//
// Each history has its own Service. A pod with a sidecar and a pod without one, the control, use it in the same way. The
// agent, the API server, the eBPF programs and Envoy are real, and a NAT rule stands in for kube-proxy.
//
// There is one exception: a channel that keeps calling two or more pods is reset once during a pause, and can lose a call
// that begins at that instant.
package detection_test

import (
	"flag"
	"fmt"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var (
	seeds     = flag.Uint64("seeds", 40, "number of histories")
	firstSeed = flag.Uint64("seed", testseed.Offset()+1, "seed of the first history")
)

func TestMain(m *testing.M) { testbed.Main(m) }

func TestDetectionIsNeverWorseThanTheClusterIP(t *testing.T) {
	w := newWorld(t)
	var players []*player
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		players = append(players, newPlayer(w, generate(seed)))
	}
	each := func(step func(*player)) {
		for _, p := range players {
			step(p)
		}
	}
	each((*player).start)
	each((*player).waitDetected)
	each((*player).waitBalanced)
	w.outlastResets()

	t.Log("the agent is upgraded, and the workload gets a second pod, and a second job starts")
	w.TakeOver(testbed.Program)
	w.secondWeb.StartSidecar()
	w.jobs[1].StartSidecar()
	each((*player).startSecondPod)
	each((*player).waitBalanced)

	t.Log("Services are scaled to one pod and back")
	each(func(p *player) { p.scale(1) })
	each((*player).connectToOnePod)
	each(func(p *player) { p.scale(p.pods) })
	each((*player).waitBalanced)

	t.Log("Services opt out")
	each((*player).optOut)
	each((*player).waitOptedOut)

	w.finish()
	for _, p := range players {
		t.Run(fmt.Sprint("seed=", p.seed), p.check)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
