//go:build kind

package e2e_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
)

// In these scenarios, agents could mistake healthy nodes for unreachable ones. Each test fails if a call fails that
// would succeed if agents did not monitor nodes.

// cutBetween drops all packets between a node and the other nodes, and their pods. The host still reaches the node.
func cutBetween(t *testing.T, node string) fault {
	t.Helper()
	var list corev1.NodeList
	if err := get(t, &list, "nodes"); err != nil {
		t.Fatal(err)
	}
	var others []string
	for _, n := range list.Items {
		if n.Name == node {
			continue
		}
		others = append(others, n.Spec.PodCIDR)
		for _, a := range n.Status.Addresses {
			if a.Type == corev1.NodeInternalIP {
				others = append(others, a.Address)
			}
		}
	}
	return noNetwork(node, others...)
}

// split partitions a node from the others until Kubernetes notices, then heals the partition. It returns the callers'
// scenario, and the partition's start time and duration.
func split(t *testing.T, node string, notReady []string) (w *scenario, begin time.Time, lasted time.Duration) {
	t.Helper()
	waitPods(t, "app=cart", 3)
	waitCalling(t, callers)
	w = watch(t, callers)
	f := cutBetween(t, node)
	t.Cleanup(func() { _, _ = run(cleanup(t), "", "docker", f.end...) })
	docker(t, f.begin...)
	begin = time.Now()
	for _, n := range notReady {
		nodeReady(t, n, false)
	}
	wait(t, callTimeout)
	lasted = time.Since(begin)
	docker(t, f.end...)
	for _, n := range notReady {
		nodeReady(t, n, true)
	}
	agentsReady(t)
	waitPods(t, "app=cart", 3)
	waitCalling(t, callers)
	return w, begin, lasted
}

// A worker is partitioned from the other two nodes. Its agent sees two of three nodes go silent, distrusts its own view
// and changes nothing. Each of its callers has at most one call in flight to the other nodes, which fails at its
// deadline.
func TestPartitionWithOneWorker(t *testing.T) {
	install(t)
	node := workers(t)[1]
	gone := serversOn(t, node)
	control := watchControl(t, everyCartPod)
	w, begin, lasted := split(t, node, []string{node})

	rest := []string{controlPlane(t), workers(t)[0]}
	alone, controlAlone := w.end(t, rest...), control.end(t, rest...)
	for _, r := range []*traffic.Report{alone, controlAlone} {
		// The only server of solo is on another node.
		r.Failed = slices.DeleteFunc(r.Failed, func(l traffic.Line) bool { return l.Service == "shop.v1.Solo" })
	}
	// Both sides keep picking unreachable servers, so the length of an outage is a matter of chance.
	checkNoWorse(t, traffic.CompareLosses, "callers on a separated worker", alone, controlAlone)

	const name = "a worker separated from the other nodes"
	others := w.end(t, node)
	checkNoWorse(t, traffic.Compare, name, others, control.end(t, node))
	checkFailover(t, others, begin, inFlight)
	recordScenario(t, name, others, gone, lasted, describeFailures(others, gone, begin))
}

// The control plane node is partitioned from the workers, which Kubernetes marks NotReady. The workers' callers and
// servers can still reach each other, even after the agents learn of the NotReady status.
func TestPartitionWithTheAPIServer(t *testing.T) {
	install(t)
	w, _, lasted := split(t, controlPlane(t), workers(t))
	alone, others := w.end(t, workers(t)...), w.end(t, controlPlane(t))
	t.Logf("the control plane alone for %.0f s: %d calls of its own callers, %d failed:\n%s", lasted.Seconds(), alone.Calls, len(alone.Failed), traffic.Summary(alone.Failed, alone.Start))
	// The only server of solo is on the control plane, those of cart are on the workers.
	const solo = "shop.v1.Solo"
	alone.Failed = slices.DeleteFunc(alone.Failed, func(l traffic.Line) bool { return l.Service != solo })
	others.Failed = slices.DeleteFunc(others.Failed, func(l traffic.Line) bool { return l.Service == solo })
	others.Cut = slices.DeleteFunc(others.Cut, func(l traffic.Line) bool { return l.Service == solo })
	if len(alone.Failed) > 0 {
		t.Errorf("calls within the control plane failed:\n%s", traffic.Summary(alone.Failed, alone.Start))
	}
	checkScenario(t, "the control plane separated from the workers", others, nil, lasted, "callers on the workers")
}

// Without kubelets each node becomes NotReady, and all endpoints with them. But all pods work.
func TestAllNodesNotReady(t *testing.T) {
	install(t)
	waitPods(t, "app=cart", 3)
	waitCalling(t, callers)
	w := watch(t, callers)
	all := nodes(t)
	for node := range all {
		t.Cleanup(func() { _, _ = run(cleanup(t), "", "docker", "exec", node, "systemctl", "start", "kubelet") })
		docker(t, "exec", node, "systemctl", "stop", "kubelet")
	}
	stopped := time.Now()
	for node := range all {
		nodeReady(t, node, false)
	}
	eventually(t, waitTimeout, func() error {
		for _, p := range pods(t, shop, "app=cart") {
			if isReady(&p) {
				return fmt.Errorf("%s is still Ready", p.Name)
			}
		}
		return nil
	})
	notReady := time.Since(stopped)
	wait(t, callTimeout)
	for node := range all {
		docker(t, "exec", node, "systemctl", "start", "kubelet")
	}
	for node := range all {
		nodeReady(t, node, true)
	}
	agentsReady(t)
	waitPods(t, "app=cart", 3)
	waitCalling(t, callers)
	took := time.Since(w.start)
	checkScenario(t, "all nodes NotReady", w.end(t), nil, took, fmt.Sprintf("all pods NotReady after %.0f s, for %.0f s", notReady.Seconds(), (took-notReady).Seconds()))
}

// A repeatedly killed agent is down for 10 s, then 20 s. Its node stays reachable.
func TestAgentsKilledOnHalfOfTheNodes(t *testing.T) {
	install(t)
	waitPods(t, "app=cart", 3)
	waitCalling(t, callers)
	w := watch(t, callers)
	half := []string{controlPlane(t), workers(t)[0]}
	for range 3 {
		kill(t, half, "")
	}
	agentsReady(t)
	waitCalling(t, callers)
	took := time.Since(w.start)
	checkScenario(t, "agents of two of three nodes killed three times", w.end(t), nil, took, "")
}

// A worker is CPU-throttled, drops 5% of packets, and pauses for half a second every two seconds. Its servers are slow
// but still respond.
func TestSlowWorker(t *testing.T) {
	install(t)
	waitPods(t, "app=cart", 3)
	waitCalling(t, callers)
	node := workers(t)[1]
	w := watch(t, callers)
	for _, end := range [][]string{
		{"update", "--cpu-quota", "-1", node}, {"exec", node, "nft", "delete table inet slow"}, {"unpause", node},
	} {
		t.Cleanup(func() { _, _ = run(cleanup(t), "", "docker", end...) })
	}
	docker(t, "exec", node, "nft", "table inet slow { chain in { type filter hook prerouting priority raw; iifname eth0 numgen random mod 100 < 5 drop; }; }")
	docker(t, "update", "--cpu-period", "100000", "--cpu-quota", "30000", node)
	var longest time.Duration
	for range 20 {
		begin := time.Now()
		docker(t, "pause", node)
		wait(t, 300*time.Millisecond)
		docker(t, "unpause", node)
		longest = max(longest, time.Since(begin))
		wait(t, time.Second)
	}
	docker(t, "update", "--cpu-quota", "-1", node)
	docker(t, "exec", node, "nft", "delete table inet slow")
	waitCalling(t, callers)
	took := time.Since(w.start)
	checkScenario(t, "a slow worker", w.end(t), nil, took, fmt.Sprintf("paused 20 times for up to %.1f s", longest.Seconds()))
}
