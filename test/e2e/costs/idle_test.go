//go:build integration

package costs_test

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

var (
	idlePods = flag.Int("idle-pods", 1, "strict pods of TestIdleCost; every tenth has a running sidecar")
	idleTime = flag.Duration("idle-time", time.Millisecond, "how long each measurement without calls takes")
)

// TestIdleCost measures an idle agent's CPU use in millicores, without pods and with strict pods. The current agent and
// the latest release alternate on the same node. Without flags, it only checks that both serve the pods.
func TestIdleCost(t *testing.T) {
	programs := [][2]string{{"release", harness.Release(t, tools.LatestRelease)}, {"current", testbed.Program}}
	n := testbed.NewTLSNode(t, nil)
	samples := map[string][]float64{}
	measure := func(figure, sidecars string) {
		for range *costRounds {
			for _, program := range programs {
				n.AgentProgram = program[1]
				n.RestartAgent()
				n.Agent.WaitPart("tls", "on: "+sidecars)
				time.Sleep(*idleTime / 3) // let startup work finish
				pid := n.Agent.Process.Process.Pid
				before, began := rig.CPUTime(t, pid), time.Now()
				time.Sleep(*idleTime)
				name := program[0] + "/" + figure
				samples[name] = append(samples[name], 1000*(rig.CPUTime(t, pid)-before).Seconds()/time.Since(began).Seconds())
			}
		}
	}
	measure("empty", "0 sidecars")
	sidecars := 0
	for i := range *idlePods {
		if pod := n.NewPod(fmt.Sprint("web-1-", i), mtls.Strict); i%10 == 0 {
			pod.StartSidecar()
			sidecars++
		}
	}
	measure("pods", fmt.Sprint(sidecars, " sidecar"))
	writeFigures(t, samples)
}
