//go:build integration

package restarts_test

import (
	"os/exec"
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

func TestSidecarsOfThisReleaseWorkAfterARollbackToTheLatest(t *testing.T) {
	release := harness.Release(t, tools.LatestRelease)
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	pod, _ := w.Serve("web-1-a", []string{"shop.Web"})
	pod.Annotations = map[string]string{"fingerpost.dev/locality": "auto"}
	w.Write()
	old := s.StartAgent(t, "--source", w.Source()).WaitReady()
	sidecar := s.StartSidecar(t, "delta", "prod/caller-1-a")
	testbed.WaitAnsweredBy(t, sidecar.Conn, "shop.Web", "web-1-a")
	answered, stop := testbed.CallConstantly(t, sidecar.Conn, "shop.Web")
	defer stop()
	for _, program := range []string{release, testbed.Program} {
		testbed.WaitMoreCalls(t, answered)
		next := s.StartAgentCommand(t, exec.Command(program, s.AgentArgs("--source", w.Source(), "--takeover")...))
		s.UseOwnSocket(t, next)
		next.WaitReady()
		old.Stop()
		old = next
		old.WaitAccepted("prod/caller-1-a", "cds", "lds")
		testbed.WaitMoreCalls(t, answered)
	}
	// New pods of the workload are found by the sidecar, whichever agent serves it.
	w.Serve("web-1-b", []string{"shop.Web"})
	w.Write()
	testbed.WaitAnsweredBy(t, sidecar.Conn, "shop.Web", "web-1-a", "web-1-b")
}
