//go:build integration

package daemonset_test

import (
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/test/harness"
)

// The test runs the commands from docs/operations/install.md.
func TestChartTakesOverWhatKubectlInstalled(t *testing.T) {
	s := harness.StartAPIServer(t)
	apply(t, s, rendered(t, kind))
	get := func() *appsv1.DaemonSet {
		t.Helper()
		set, err := s.Client.AppsV1().DaemonSets(agents).Get(t.Context(), "fingerpost", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return set
	}
	run := func(args ...string) {
		t.Helper()
		if _, err := helm(t, append(args, "--no-hooks", "-n", agents, "--kubeconfig", s.Kubeconfig)...); err != nil {
			t.Fatal(err)
		}
	}
	old := get()
	if _, err := helm(t, "install", "fingerpost", "chart", "-n", agents, "--kubeconfig", s.Kubeconfig, "--set", "platform=kind"); err == nil {
		t.Error("helm adopted kubectl's objects without --take-ownership")
	}
	run("install", "fingerpost", "chart", "--take-ownership", "--server-side=false", "--set", "platform=kind")
	taken := get()
	if taken.UID != old.UID {
		t.Error("the DaemonSet was replaced")
	}
	if taken.Generation != old.Generation {
		t.Errorf("the same agents roll out again: generation %d after %d\n%s\n%s", taken.Generation, old.Generation, text(t, taken.Spec), text(t, old.Spec))
	}

	// Fields that kubectl applied are also removed when the chart stops rendering them.
	run("upgrade", "fingerpost", "chart", "--reuse-values", "--set", "redirect.enabled=false")
	pod := get().Spec.Template.Spec
	if len(pod.InitContainers) != 0 || slices.ContainsFunc(pod.Containers[0].Env, func(e corev1.EnvVar) bool { return e.Name == "FINGERPOST_REDIRECT" }) {
		t.Errorf("redirection is still on:\n%s", text(t, pod))
	}
	run("rollback", "fingerpost")
	if pod := get().Spec.Template.Spec; len(pod.InitContainers) != 1 {
		t.Errorf("redirection is not on again:\n%s", text(t, pod))
	}
	run("uninstall", "fingerpost")
	if _, err := s.Client.AppsV1().DaemonSets(agents).Get(t.Context(), "fingerpost", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("the DaemonSet after helm uninstall: %v", err)
	}
	if _, err := s.Client.CoreV1().Namespaces().Get(t.Context(), agents, metav1.GetOptions{}); err != nil {
		t.Errorf("the namespace is not the chart's: %v", err)
	}
}
