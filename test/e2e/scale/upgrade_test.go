//go:build integration

package scale_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

func newOldNode(t *testing.T) *node {
	n := newNode(t)
	n.serve("")
	n.program = harness.Release(t, tools.FourthRelease)
	return n
}

func TestAgentRecoversFromAFullMetricsTable(t *testing.T) {
	n := newOldNode(t)
	s := n.cluster.AddService("shop", "cart", 1)
	n.start("--call-series=80")
	conn := n.addWeb().dial(s)
	for range 8 {
		deploy(t, s, conn)
	}
	rig.Until(t, testbed.Timeout, "v0.4.0 has filled the table", func() bool {
		calls, _ := n.sum("fingerpost_calls_beyond_limit_total")
		return calls > 0
	})
	n.program = testbed.Program
	n.start("--call-series=80")
	deploy(t, s, conn)
	n.waitCounted(s, conn)
}

// Pods with 50 ports each stand for a day of churn.
func TestAgentRecoversFromFullRedirectionMaps(t *testing.T) {
	const pods, ports = 900, 50
	declaration := fmt.Sprint(fakecluster.GRPCPort, "=", fakecluster.GRPCService)
	for port := range ports - 1 {
		declaration += fmt.Sprint(";", 6000+port, "=", fakecluster.GRPCService)
	}
	n := newOldNode(t)
	n.start()
	c := n.addWeb()
	isFull := func() bool { return strings.Contains(n.agent.Part("redirect"), "over the limit") }
	waitDestinations := func(holds func(float64) bool) {
		rig.Until(t, 3*testbed.Timeout, "the maps are written", func() bool {
			count, _ := n.sum("fingerpost_redirect_destinations")
			return holds(count)
		})
	}
	for round := range 3 {
		s := n.cluster.AddService("batch", fmt.Sprint("worker-", round), pods, func(s *fakecluster.Service) {
			s.Annotations[annotations.Services] = declaration
		})
		waitDestinations(func(count float64) bool { return count > pods*ports || isFull() })
		s.Delete()
		waitDestinations(func(count float64) bool { return count == 0 })
	}
	s := n.cluster.AddService("shop", "cart", 1)
	rig.Until(t, testbed.Timeout, "v0.4.0 has no room for a Service", isFull)
	n.program = testbed.Program
	n.start()
	if got := mustCall(t, c.dial(s), 1); got[s.Pods[0].IP] != 1 || isFull() {
		t.Errorf("calls reached %v; redirection is %s", got, n.agent.Part("redirect"))
	}
}
