//go:build kind

package e2e_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
)

// leftOnNode lists what agents leave on a node.
const leftOnNode = "find /sys/fs/bpf/fingerpost /var/lib/fingerpost /run/fingerpost /run/fingerpost-admin 2>/dev/null; awk '$5 ~ /fingerpost/' /proc/1/mountinfo"

// Uninstalling fails no call. Callers keep their sidecars, and when the servers are then replaced, they fare no worse
// than callers without a sidecar. New pods start without a sidecar. Once all pods are replaced, nothing is left on the
// nodes. The test then reinstalls Fingerpost.
func TestUninstallOfTheCluster(t *testing.T) {
	removeAll(t)
	for node := range nodes(t) {
		// On a real node, systemd mounts this. TestSmoke covers nodes without the mount.
		onNode(t, node, "mountpoint -q /sys/fs/bpf || mount -t bpf bpf /sys/fs/bpf")
	}
	install(t)
	installed.isDone = false // in case the test fails before it has reinstalled
	if isDefaultMode() {
		for node := range nodes(t) {
			if pins := onNode(t, node, "find /sys/fs/bpf/fingerpost -mindepth 1"); pins == "" {
				t.Errorf("nothing is pinned on %s", node)
			}
		}
	}
	w := watch(t, callers)
	out := beginRemoval(t)
	checkLossless(t, "removal", w.end(t), nil)

	if isDefaultMode() { // otherwise callers dial their sidecars, which no longer learn about new pods
		control := watchControl(t, cartHost)
		w = watch(t, callers)
		gone := restartServers(t)
		waitCalling(t, callers)
		sidecar, direct := w.end(t), control.end(t)
		// Opening a stream can fail like any call. An established stream to a running pod must not break.
		for _, r := range []*traffic.Report{sidecar, direct} {
			r.CountUnansweredStreams()
		}
		checkNoWorse(t, traffic.CompareWithoutOutage, "Fingerpost removed, each server replaced", sidecar, direct)
		if cut := sidecar.CutExcept(gone); len(cut) > 0 {
			t.Errorf("streams cut to running pods:\n%s", traffic.Summary(cut, w.start))
		}
	}
	finishRemoval(t, out)

	installAgents(t)
	eventually(t, waitTimeout, func() error { // until the policies are active
		restart(t, "daemonset", "caller", len(nodes(t)))
		for _, p := range pods(t, shop, callers) {
			if !injected(&p) {
				return fmt.Errorf("%s has no sidecar", p.Name)
			}
		}
		return nil
	})
	waitCalling(t, callers)
	waitConsistent(t)
}

// beginRemoval uninstalls Fingerpost while each node has a sidecar, and returns the command's output.
func beginRemoval(t *testing.T) string {
	t.Helper()
	out := uninstallCluster(t)
	t.Log(out)
	checkRemoved(t, "/run/fingerpost\n/run/fingerpost/redirect-cursor") // the sidecars have the directory mounted
	return out
}

// finishRemoval restarts the workloads in the output of [beginRemoval], and cleans the nodes again.
func finishRemoval(t *testing.T, out string) {
	t.Helper()
	for line := range strings.Lines(out) {
		if command, ok := strings.CutPrefix(strings.TrimSpace(line), "kubectl "); ok && strings.Contains(command, " rollout status ") {
			// The printed restart can remove the label, which later tests need.
			kubectl(t, strings.Fields(strings.Replace(command, " status ", " restart ", 1))...)
		}
	}
	eventually(t, waitTimeout, func() error {
		var list corev1.PodList
		if err := get(t, &list, "pods", "-A"); err != nil {
			return err
		}
		for _, p := range list.Items {
			if injected(&p) || p.Namespace == shop && !isReady(&p) {
				return fmt.Errorf("%s/%s has a sidecar: %v; is ready: %v", p.Namespace, p.Name, injected(&p), isReady(&p))
			}
		}
		return nil
	})
	t.Log(uninstallCluster(t, "--cleanup-image", "fingerpost:kind"))
	checkRemoved(t, "")
}

// checkRemoved checks that no object of Fingerpost is left in the cluster, and only the wanted paths on each node.
func checkRemoved(t *testing.T, want string) {
	t.Helper()
	if left := fingerpostObjects(t); left != "" {
		t.Errorf("left in the cluster:\n%s", left)
	}
	for node := range nodes(t) {
		if left := onNode(t, node, leftOnNode); left != want {
			t.Errorf("left on %s: %q, want %q", node, left, want)
		}
	}
}

// uninstallCluster runs "fingerpost uninstall cluster" with more arguments.
func uninstallCluster(t *testing.T, more ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	program, err := filepath.Abs("../../bin/fingerpost")
	if err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	// The command saves the policies in its working directory.
	out, err := run(ctx, "", "env", append([]string{"-C", t.TempDir(), program, "uninstall", "cluster", "--yes"}, more...)...)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return fmt.Sprintf("%sIt took %v.", out, time.Since(start).Round(time.Second))
}

// fingerpostObjects returns all objects of the cluster that have fingerpost in their name or namespace.
func fingerpostObjects(t *testing.T) string {
	t.Helper()
	var left []string
	ofNodes := strings.NewReplacer(os.Getenv("KIND_NAME")+"-control-plane", "", os.Getenv("KIND_NAME")+"-worker", "")
	for _, scope := range []string{"true", "false"} {
		kinds := strings.Fields(kubectl(t, "api-resources", "--verbs=list,delete", "--namespaced="+scope, "-o", "name"))
		for line := range strings.Lines(kubectl(t, "get", strings.Join(kinds, ","), "-A", "--ignore-not-found", "--no-headers",
			"-o", "custom-columns=KIND:.kind,NAMESPACE:.metadata.namespace,NAME:.metadata.name")) {
			// The nodes, and the objects of theirs, have the name of the kind cluster.
			if strings.Contains(ofNodes.Replace(line), "fingerpost") && !strings.HasPrefix(line, "Event ") {
				left = append(left, line)
			}
		}
	}
	return strings.Join(left, "")
}
