//go:build integration

package uninstall_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/uninstall"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/startuptaint"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/test/harness"
)

// shell runs a command with the cluster's kubeconfig, and returns its output.
func (c *cluster) shell(command string) string {
	c.t.Helper()
	cmd := exec.Command("sh", "-c", command)
	cmd.Dir = c.t.TempDir()
	cmd.Env = append(os.Environ(),
		"PATH="+filepath.Dir(harness.Tool(c.t, "kubectl"))+":"+os.Getenv("PATH"), "KUBECONFIG="+c.Kubeconfig, "HOME="+cmd.Dir)
	text, err := cmd.CombinedOutput()
	if err != nil {
		c.t.Errorf("%s: %v\n%s", command, err, text)
	}
	return string(text)
}

func TestPrintedCommandsRestartEveryKindOfOwner(t *testing.T) {
	c := newCluster(t, "one")
	c.InstallCRDs(t, harness.RolloutCRD(t))
	ns := c.Namespace(t)
	t.Cleanup(func() {
		_ = c.Client.CoreV1().Pods(ns).DeleteCollection(context.Background(), *metav1.NewDeleteOptions(0), metav1.ListOptions{})
	})
	for _, w := range [][4]string{
		{"apps/v1", "Deployment", "web", ""},
		{"apps/v1", "Deployment", "worker", ""},
		{"apps/v1", "Deployment", "paused", "paused: true,"},
		{"apps/v1", "StatefulSet", "manual", "updateStrategy: {type: OnDelete},"},
		{"argoproj.io/v1alpha1", "Rollout", "canary", ""},
	} {
		labels := "{a: b}"
		if w[1] == "Rollout" || w[2] == "worker" {
			labels = "{a: b, fingerpost.dev/inject: envoy}"
		}
		c.shell(fmt.Sprintf(`echo '---
{apiVersion: %s, kind: %s, metadata: {name: %s}, spec: {%s selector: {matchLabels: {a: b}},
  template: {metadata: {labels: %s}, spec: {containers: [{name: app, image: app}]}}}}' | kubectl -n %s create -f -`, w[0], w[1], w[2], w[3], labels, ns))
	}
	for _, p := range []struct{ name, kind, owner, hashLabel string }{
		{"web", "ReplicaSet", "web-7d4f", "pod-template-hash"},
		{"worker", "ReplicaSet", "worker-7d4f", "pod-template-hash"},
		{"canary", "ReplicaSet", "canary-7d4f", "rollouts-pod-template-hash"},
		{"paused", "ReplicaSet", "paused-7d4f", "pod-template-hash"},
		{"alone", "ReplicaSet", "alone", "other"},
		{"manual", "StatefulSet", "manual", "controller-revision-hash"},
		{"clone", "CloneSet", "clone", "controller-revision-hash"},
		{"job", "Job", "job", "other"},
	} {
		pod := podtest.New(ns, p.name, podtest.OnNode("one"), podtest.Container("app"), injected,
			podtest.Label(p.hashLabel, "7d4f"), podtest.OwnedBy(p.kind, p.owner, "u"))
		if p.name == "worker" {
			pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 50051}}
		}
		c.SetReady(t, c.CreatePod(t, pod), true)
	}
	for _, key := range startuptaint.Keys {
		c.shell("kubectl taint node one " + key + ":NoSchedule")
	}
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind"))
	out, err := c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.Force = true })
	if err != nil || !strings.Contains(out, "rollout/canary") {
		t.Fatalf("%v\n%s", err, out)
	}
	// The server rolls once, and the client waits for it.
	steps := regexp.MustCompile(`(patch|restart|status) deployment/\w+`).FindAllString(out, -1)
	const want = "patch deployment/worker, status deployment/worker, restart deployment/web, status deployment/web"
	if got := strings.Join(steps, ", "); got != want {
		t.Errorf("got the steps %s, want %s", got, want)
	}
	for line := range strings.Lines(out) {
		if command := strings.TrimSpace(line); strings.HasPrefix(command, "kubectl -n "+ns) || strings.HasPrefix(command, "kubectl taint") {
			c.shell(strings.Replace(command, " status ", " status --watch=false ", 1)) // no controller runs
		}
	}
	get := func(object, path string) string {
		return c.shell("kubectl -n " + ns + " get " + object + " -o 'jsonpath={" + path + "}'")
	}
	if got := get("pods", ".items[*].metadata.name"); got != "canary job web worker" {
		t.Errorf("these pods were not deleted: %s\n%s", got, out)
	}
	if _, err := time.Parse(time.RFC3339, get("rollout/canary", ".spec.restartAt")); err != nil {
		t.Errorf("the Rollout was not restarted: %v\n%s", err, out)
	}
	if got := get("rollout/canary", ".spec.template.metadata.labels"); got != `{"a":"b"}` {
		t.Errorf("the Rollout's template has the labels %s", got)
	}
	if got := get("deployment/web", ".spec.template.metadata.annotations"); !strings.Contains(got, "restartedAt") {
		t.Errorf("the Deployment was not restarted:\n%s", out)
	}
	if got := get("node/one", ".spec.taints"); strings.Contains(got, "fingerpost") {
		t.Errorf("the node has the taints %s", got)
	}
}

func TestTerminatingPodsNeedNoRestart(t *testing.T) {
	c := newCluster(t, "one")
	pod := c.CreatePod(t, podtest.New(c.Namespace(t), "leaving", podtest.OnNode(deadNode), podtest.Container("app"), injected))
	defer c.Remove(t, pod)
	c.Terminate(t, pod)
	out, err := c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.Image, o.DryRun = "mine:1", true })
	if err != nil || !strings.Contains(out, "ignoring 1 terminating pod") || strings.Contains(out, pod.Name) {
		t.Errorf("%v\n%s", err, out)
	}
}

// injected adds the volume by which uninstall recognizes an injected pod.
func injected(p *corev1.Pod) { p.Spec.Volumes = []corev1.Volume{{Name: injection.Volume}} }
