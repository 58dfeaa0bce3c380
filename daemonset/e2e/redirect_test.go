//go:build kind

package e2e_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
)

// Two Services have the same gRPC service. A client that dials one of them reaches only its pods, through the
// sidecar, also during rollouts and restarts of the agents. Calls also work after redirection is removed.
func TestRedirectedCallsReachThePodsThatWereDialled(t *testing.T) {
	if !isDefaultMode() {
		t.Skip("callers dial Services only without MODE")
	}
	install(t)
	if err := apply(t, read(t, "canary.yaml")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _ = run(cleanup(t), "", "kubectl", "-n", shop, "delete", "deployment/canary", "service/canary")
	})
	waitPods(t, "app=canary", 1)
	const cart, canary = "shop.v1.Cart@cart.shop.svc.cluster.local:50051", "shop.v1.Cart@canary.shop.svc.cluster.local:50051"
	label := startCaller(t, "dialler", callTimeout, cart, canary)
	waitCalling(t, label)
	w := watch(t, label)
	gone := names(t, "app=canary")
	for round := range 3 {
		kubectl(t, "-n", shop, "set", "env", "deployment/canary", fmt.Sprintf("ROUND=%d", round))
		rolledOut(t, shop, "deployment/canary")
		waitPods(t, "app=canary", 1)
		waitConsistent(t)
		maps.Copy(gone, names(t, "app=canary"))
	}
	// New connections also go to the sidecar while no agent runs.
	kill(t, slices.Collect(maps.Keys(nodes(t))), "")
	agentsReady(t)
	waitConsistent(t)
	took := time.Since(w.start)
	checkScenario(t, "two Services with one gRPC service, agents killed", w.end(t), gone, took, "")
	answered := answers(t, label)
	for what, app := range map[string]string{cart: "cart-", canary: "canary-"} {
		if len(answered[what]) < 2 {
			t.Errorf("%s was answered by %v alone", what, answered[what])
		}
		for _, pod := range answered[what] {
			if !strings.HasPrefix(pod, app) {
				t.Errorf("%s was answered by %s", what, pod)
			}
		}
	}
}

// answers returns the pods that answered the callers with a label, by dialled address.
func answers(t *testing.T, label string) map[string][]string {
	t.Helper()
	all := map[string][]string{}
	for _, p := range pods(t, shop, label) {
		lines, err := logs(t, shop, p.Name, "client", p.CreationTimestamp.Add(-time.Second))
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range slices.Backward(lines) {
			if l.Kind == traffic.KindTally {
				for what, pods := range l.Tally.Answers {
					all[what] = slices.AppendSeq(all[what], maps.Keys(pods))
				}
				break
			}
		}
	}
	return all
}

// onNode runs a shell command on a node.
func onNode(t *testing.T, node, command string) string {
	t.Helper()
	out, err := run(t.Context(), "", "docker", "exec", node, "sh", "-c", command)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(out)
}
