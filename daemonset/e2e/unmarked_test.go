//go:build kind

package e2e_test

import (
	"fmt"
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
		for caller := range names(t, callers) {
			if answers := sampleCart(t, caller, since); len(answers) < 3 {
				return fmt.Errorf("%s has reached only %v", caller, answers)
			}
		}
		return nil
	})
	t.Logf("every caller had reached all pods %v after the rollout", took)
	checkBalancedSince(t, callers, time.Now())

	// New pods need no reset.
	s := watch(t, callers)
	restartCallers(t, s)
	checkBalancedSince(t, callers, time.Now())
	checkLossless(t, "new callers", s.end(t), nil)
	removeAll(t)
}
