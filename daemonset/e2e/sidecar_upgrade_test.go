//go:build kind

package e2e_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/harness"
)

var tlsModes = []string{mtls.Disabled, mtls.Permissive, mtls.Strict}

// Sidecars of v0.2.0 and new ones call each other in every TLS mode while the agents are upgraded from v0.2.0.
// The new image reaches the nodes late, so some new pods start under an old agent.
func TestSidecarsOfBothVersionsCallEachOtherDuringAnUpgrade(t *testing.T) {
	t.Run("in place", func(t *testing.T) { upgradeUnderBothVersions(t, true) })
	t.Run("surge", func(t *testing.T) { upgradeUnderBothVersions(t, false) })
}

func upgradeUnderBothVersions(t *testing.T, isInPlace bool) {
	startOver(t)
	const common = "platform=kind,controller.enabled=true,injection.method=policy,image.pullPolicy=Never,"
	const values = common + "agent.maxSurge=100%,image.tag="
	oldChart := filepath.Join(loadRelease(t, harness.SecondRelease, "second"), "daemonset/chart")
	applyChart(t, oldChart, "--wait", "--set", values+"second")
	agentsReady(t)
	startGeneration(t, "old", 3)
	waitAllCallEachOther(t)
	restartClients(t)

	step := func(name string, do func()) {
		w := watch(t, callers)
		do()
		waitAllCallEachOther(t)
		r := w.end(t)
		t.Logf("%s: %d calls, %d failed, %d streams cut, slowest %v", name, r.Calls, len(r.Failed), len(r.Cut), r.Slowest)
		for _, l := range slices.Concat(r.Failed, r.Cut) {
			t.Errorf("%s: %s at %s: %s failed after %v with %s: %s", name, l.Pod, l.Time.Format(time.StampMilli), l.Kind, l.Took(), l.Code, l.Message)
		}
	}
	tag := fmt.Sprint("next-", time.Now().Unix()) // not on any node
	step("new sidecars under old agents", func() {
		applyChart(t, "../chart", "--no-hooks", "--set", values+tag)
		startGeneration(t, "early", bootstrapversion.Latest)
	})
	if !isInPlace {
		step("new agents on all nodes but one", func() {
			loadImage(t, agentImage(t, "../../bin/fingerpost", tag), "--nodes", controlPlane(t)+","+workers(t)[0])
			eventually(t, waitTimeout, func() error {
				// The last node has the old agent, and a new one that cannot start.
				if list := pods(t, agents, "app.kubernetes.io/name=fingerpost"); len(list) != len(nodes(t))+1 {
					return fmt.Errorf("%d agents", len(list))
				}
				return nil
			})
		})
	}
	step("new agents on all nodes", func() {
		if isInPlace {
			loadImage(t, agentImage(t, "../../bin/fingerpost", tag+"-in-place"))
			applyChart(t, "../chart", "--set", common+"image.tag="+tag+"-in-place")
		} else {
			loadImage(t, agentImage(t, "../../bin/fingerpost", tag), "--nodes", workers(t)[1])
		}
		agentsReady(t)
		rolledOut(t, agents, "deployment/fingerpost-controller")
	})
	step("new sidecars under new agents", func() { startGeneration(t, "late", bootstrapversion.Latest) })
	removeAll(t)
}

// restartClients restarts the client container of each pod. Until v0.3.0, a connection that is opened as a Service gets
// its first pod can bypass the sidecar, and the new agents would reset it.
func restartClients(t *testing.T) {
	t.Helper()
	kubectl(t, "-n", shop, "set", "image", "pods", "-l", callers, "client=library/workload:kind") // the same image
	hasRestarted := func(s corev1.ContainerStatus) bool { return s.Name == "client" && s.RestartCount > 0 && s.Ready }
	eventually(t, waitTimeout, func() error {
		for _, p := range pods(t, shop, callers) {
			if !slices.ContainsFunc(p.Status.ContainerStatuses, hasRestarted) {
				return fmt.Errorf("the client of %s has not restarted", p.Name)
			}
		}
		return nil
	})
	waitCalling(t, callers)
}

// startGeneration starts a pod for each TLS mode on each worker, once injection adds sidecars of the expected version.
func startGeneration(t *testing.T, generation string, version int, edits ...func(t *testing.T, mode, manifest string) string) {
	t.Helper()
	inBootstrap := fmt.Sprintf(`%s\":\"%d\"`, bootstrapversion.MetadataKey, version) // JSON within JSON
	eventually(t, waitTimeout, func() error {
		out, err := tryKubectl(t, "-n", shop, "run", "dry", "--dry-run=server", "-o", "json", "--image", "workload:kind",
			"--labels", "fingerpost.dev/inject=envoy,"+mtls.Label+"="+mtls.Strict)
		if !strings.Contains(out, mtls.PortName) || !strings.Contains(out, inBootstrap) {
			return fmt.Errorf("unexpected injection: %v: %s", err, out)
		}
		return nil
	})
	// Starting all pods at once can starve the agents of a two-core host for longer than a call waits for its cluster.
	for i, mode := range tlsModes {
		manifest := read(t, "generation.yaml")
		for _, change := range edits {
			manifest = change(t, mode, manifest)
		}
		if err := apply(t, edit(t, manifest, "MODE", mode, "GENERATION", generation)); err != nil {
			t.Fatal(err)
		}
		waitPods(t, "generation="+generation, (i+1)*len(workers(t)))
	}
}

// waitAllCallEachOther waits until, from now on, each pod has called each pod of its TLS mode at each of its targets.
func waitAllCallEachOther(t *testing.T) {
	t.Helper()
	since := time.Now()
	for _, mode := range tlsModes {
		list := pods(t, shop, mtls.Label+"="+mode)
		for _, p := range list {
			eventually(t, waitTimeout, func() error { return checkAnsweredByAll(t, p.Name, list, since) })
		}
	}
}

func checkAnsweredByAll(t *testing.T, client string, servers []corev1.Pod, since time.Time) error {
	lines, err := tallies(t, client, since)
	if len(lines) == 0 {
		return fmt.Errorf("%s has not reported: %v", client, err)
	}
	before, now := lines[0].Tally.Answers, lines[len(lines)-1].Tally.Answers
	if len(now) < 2 {
		return fmt.Errorf("%s has answers %v, want some by ClusterIP and by pod IP", client, now)
	}
	for target := range now {
		var silent []string
		for _, s := range servers {
			if now[target][s.Name] == before[target][s.Name] {
				silent = append(silent, s.Name)
			}
		}
		// By ClusterIP, least request avoids the pod that holds the client's stream. Its generation has a second pod.
		allowed := 1
		if strings.Contains(target, "-pods.") {
			allowed = 0
		}
		if len(silent) > allowed {
			return fmt.Errorf("%v have not answered %s at %s", silent, client, target)
		}
	}
	return nil
}
