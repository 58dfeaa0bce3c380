//go:build integration

package redirect_test

import (
	"os/exec"
	"testing"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// The release keeps redirecting with the existing maps. Open connections keep their route table, so the release must
// serve the clusters that it names.
func TestRedirectionGoesOnAfterARollback(t *testing.T) {
	release := harness.Release(t, tools.LatestRelease)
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
	for _, program := range []string{release, testbed.Program} {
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
		old.WaitAccepted("prod/"+one.ID, "cds", "lds", "rds")
		waitMoreCalls()
		for addr, want := range pods {
			WaitAnsweredBy(one, addr, "shop.Users", want)
		}
		if _, err := stream.Ask("after"); err != nil {
			t.Errorf("the takeover cut a stream: %v", err)
		}
	}
}
