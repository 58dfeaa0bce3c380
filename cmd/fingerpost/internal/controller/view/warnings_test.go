//go:build integration

package view_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

func testUnreadNodes(t *testing.T, w *world) {
	pod := w.cluster.CreatePod(t, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name:            "fingerpost-b",
			Namespace:       w.cluster.Namespace,
			Labels:          map[string]string{"app.kubernetes.io/name": "fingerpost"},
			OwnerReferences: []metav1.OwnerReference{harness.OwnedBy("DaemonSet", "fingerpost", "uid-1")},
		},
		Spec: corev1.PodSpec{NodeName: "n2"},
	})
	defer w.cluster.Remove(t, pod)
	_, kubeconfig := w.config("dev")
	const want = "node n2 has no ready agent: pod fingerpost-b is not running"
	for _, command := range []string{"top", "proxies"} {
		_, errs, code := testbed.RunCommand(t, command, "-n", "shop", "--kubeconfig", kubeconfig)
		if code != 0 || !strings.Contains(errs, want) {
			t.Errorf("%s exits with %d and prints %q, want %q", command, code, errs, want)
		}
	}
}
