//go:build integration

package view_test

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func testUnreadNodes(t *testing.T, w *world) {
	owner := podtest.OwnedBy("DaemonSet", "fingerpost", "uid-1")
	pod := w.cluster.CreatePod(t, podtest.NewAgent(w.cluster.Namespace, "fingerpost-b", "n2", owner))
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
