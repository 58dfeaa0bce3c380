//go:build kind

package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// The addresses of deleted pods drop packets on kind, and no agent tells the sidecars that the pods are gone. The
// tutorial's client is sequential, and the other client's deadline is no longer than the connect timeout.
func TestClientsSettleAfterARolloutWithoutAgents(t *testing.T) {
	removeAll(t)
	t.Cleanup(func() { _, _ = run(cleanup(t), "", "kubectl", "delete", "namespace", shop, "--ignore-not-found") })
	mustRun(t, "make", "-C", "../..", "image-example")
	loadImage(t, "../../bin/shop-image.tar")
	installChart(t)
	kubectl(t, "apply", "-f", "../../examples/shop/shop.yaml")
	waitPods(t, "app=cart", 3)
	kubectl(t, "-n", shop, "label", "deployment/web", "fingerpost.dev/inject=envoy")
	mustApply(t, edit(t, read(t, "caller.yaml"),
		"NAME", "hasty", "SERVICES", "shop.v1.Cart@"+cartHost+":50051", "TIMEOUT", "1s"))

	scheduleAgents := func(t *testing.T, selector string) {
		patch := fmt.Sprintf(`{"spec":{"template":{"spec":{"nodeSelector":{"stopped":%s}}}}}`, selector)
		kubectl(t, "-n", agents, "patch", "daemonset/"+agents, "-p", patch)
	}
	t.Run("AgentsStopped", func(t *testing.T) {
		waitTutorialBalanced(t)
		scheduleAgents(t, `"true"`)
		kubectl(t, "-n", agents, "wait", "--for=delete", "pods", "-l", agentLabel, "--timeout", waitTimeout.String())
		checkSettledAfterRollout(t)
	})
	scheduleAgents(t, "null")
	t.Run("Uninstalled", func(t *testing.T) {
		waitTutorialBalanced(t)
		uninstallCluster(t)
		checkSettledAfterRollout(t)
	})
}

// tutorialLog returns the lines of the tutorial's client, each of which covers at most 7 seconds.
func tutorialLog(t *testing.T, since time.Duration) (string, error) {
	return tryKubectl(t, "-n", shop, "logs", "deployment/web", "-c", "web", "--since", since.String())
}

// waitTutorialBalanced waits until both clients call through their sidecars, and the tutorial's reaches all three servers.
func waitTutorialBalanced(t *testing.T) {
	t.Helper()
	waitCalling(t, "app=hasty")
	eventually(t, waitTimeout, func() error {
		log, err := tutorialLog(t, 4*time.Second)
		for server := range names(t, "app=cart") {
			if err == nil && !strings.Contains(log, server) {
				err = fmt.Errorf("no call has reached %s:\n%s", server, log)
			}
		}
		return err
	})
}

// checkSettledAfterRollout replaces all servers, and checks that no call fails from 15 seconds later.
func checkSettledAfterRollout(t *testing.T) {
	const settleTime, watchTime = 15 * time.Second, 70 * time.Second // longer than an ejection
	began, gone := time.Now(), names(t, "app=cart")
	kubectl(t, "-n", shop, "rollout", "restart", "deployment/cart")
	rolledOut(t, shop, "deployment/cart")
	wait(t, settleTime)
	hasty := watch(t, "app=hasty")
	wait(t, watchTime)
	log, err := tutorialLog(t, watchTime)
	if err != nil || strings.Contains(log, "failed") || strings.Count(log, "\n") < 10 {
		t.Errorf("the tutorial's client has not settled: %v\n%s", err, log)
	}
	checkLossless(t, t.Name(), hasty.end(t), gone)
	whole, _ := tutorialLog(t, time.Since(began).Round(time.Second))
	t.Logf("the tutorial's client since the rollout began:\n%s", whole)
}
