//go:build integration

package redirect_test

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// An earlier release treats a current sidecar as the latest version it knows, and keeps redirecting with the existing
// maps. Connections that are draining keep their route table, so the release must serve the clusters that it names.
func TestRedirectionGoesOnAfterARollback(t *testing.T) {
	for _, commit := range tools.Releases() {
		release := harness.Release(t, commit)
		detectsProtocols := commit != tools.FirstRelease && commit != tools.SecondRelease
		steps := []string{release, testbed.Program}
		if !detectsProtocols || commit == tools.ThirdRelease { // they grant no lease, and cannot serve today's fallback
			steps = slices.Insert(steps, 0, harness.Release(t, releasetest.SixthRelease))
		}
		t.Run(commit[:8], func(t *testing.T) { rollBackAndForward(t, steps, release, detectsProtocols) })
	}
}

func rollBackAndForward(t *testing.T, steps []string, release string, detectsProtocols bool) {
	n, one, _ := redirectedShop(t)
	old := n.StartRedirectingAgent()
	one.StartSidecar()
	var counts []func() int64
	// The pods of the first destination serve different services. The second one has a shared cluster.
	pods := map[string]string{"10.96.0.10:80": "users-1-a users-1-b", "10.96.0.11:80": "canary-1-a"}
	for addr, want := range pods {
		WaitAnsweredBy(one, addr, "shop.Users", want)
		answered, stop := testbed.CallConstantly(t, one.Dial(addr, "users.prod.svc:80"), "shop.Users")
		defer stop()
		counts = append(counts, answered)
	}
	waitMoreCalls := func() {
		for _, answered := range counts {
			testbed.WaitMoreCalls(t, answered)
		}
	}
	for _, program := range steps {
		waitMoreCalls()
		stream, err := demo.Chat(t.Context(), one.Dial("10.96.0.11:80", "users-canary.prod.svc:80"), "shop.Users")
		if err == nil {
			_, err = stream.Ask("before")
		}
		if err != nil {
			t.Fatal(err)
		}
		next := n.StartAgentCommand(t, exec.Command(program, n.AgentArgs("--takeover", "--source", n.Source(),
			"--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir)...))
		n.UseOwnSocket(t, next)
		next.WaitReady()
		old.Stop()
		old = next
		n.WaitRedirecting(old)
		// Agents before v0.3.0 do not serve the listener that detects protocols.
		rig.Eventually(t, testbed.Timeout, func() error {
			listeners := one.Envoy.Admin(t, "/listeners")
			if strings.Contains(listeners, "capture-routed") != (detectsProtocols || program != release) {
				return fmt.Errorf("the sidecar has the previous agent's listeners: %s", listeners)
			}
			return nil
		})
		waitMoreCalls()
		for addr, want := range pods {
			WaitAnsweredBy(one, addr, "shop.Users", want)
		}
		if _, err := stream.Ask("after"); err != nil {
			t.Errorf("the takeover cut a stream: %v", err)
		}
	}
}
