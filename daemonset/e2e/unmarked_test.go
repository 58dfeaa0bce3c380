//go:build kind

package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestUnnamedPortIsBalanced installs the default chart and labels the clients, as in the README. No port has a name.
func TestUnnamedPortIsBalanced(t *testing.T) {
	removeAll(t)
	mustApply(t, edit(t, read(t, "shop.yaml")+"---\n"+read(t, "services.yaml"), "name: grpc, ", "", "port: grpc", "port: 50051"))
	waitServers(t)
	// Least request avoids a pod that holds a stream, so streams to cart would skew the balance.
	mustApply(t, edit(t, callersDialing(t, cartHost),
		"fingerpost.dev/inject: envoy", "", "-streams=1", "-streams=1, -stream-to=shop.v1.Solo"))
	waitCallingDirectly(t, callers)

	installChart(t, "--set", "platform=kind")
	kubectl(t, "-n", shop, "label", "daemonset/caller", "fingerpost.dev/inject=envoy")
	rolledOut(t, shop, "daemonset/caller")
	waitCalling(t, callers)
	since := time.Now()
	took := eventually(t, waitTimeout, func() error {
		for caller, answers := range sampleCart(t, callers, since) {
			if len(answers) < 3 {
				return fmt.Errorf("%s has reached only %v", caller, answers)
			}
		}
		return nil
	})
	t.Logf("every caller had reached all pods %v after the rollout", took)
	waitFullWeights(t)
	checkBalancedSince(t, callers, time.Now())

	// New pods need no reset.
	s := watch(t, callers)
	restartCallers(t, s)
	waitFullWeights(t)
	checkBalancedSince(t, callers, time.Now())
	checkLossless(t, "new callers", s.end(t), nil)
	removeAll(t)
}

// waitFullWeights waits until no cart pod has a reduced weight. All nodes share the machine, so a rollout can starve a
// server of CPU time, and callers then rightly avoid it.
func waitFullWeights(t *testing.T) {
	t.Helper()
	took := eventually(t, waitTimeout, func() error {
		out, err := hostProgram(t, "top", "-n", shop, "--by", "pod", "--watch=false")
		if err != nil || strings.Count(out, " healthy") != 3 {
			return fmt.Errorf("want three healthy pods: %v\n%s", err, out)
		}
		return nil
	})
	t.Logf("all pods had their full weight after %v", took)
}
