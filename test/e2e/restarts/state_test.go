//go:build integration

package restarts_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Two manifests may use the same UIDs for different workloads. A checkpoint from one would be wrong for the other, so a
// file source has no checkpoint unless --state-dir is set.
func TestFileSourceKeepsNoCheckpointByDefault(t *testing.T) {
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	var args []string
	given := s.AgentArgs("--source", w.Write().Source())
	for i := 0; i < len(given); i++ {
		if given[i] == "--state-dir" {
			i++ // skip the flag's value too
			continue
		}
		args = append(args, given[i])
	}
	a := s.StartAgentCommand(t, exec.Command(testbed.Program, args...)).WaitReady()
	if p := a.Part("checkpoint"); !strings.HasPrefix(p, "off: --state-dir is not set") {
		t.Errorf("status of the checkpoint is %q", p)
	}
}

// After a rollback, calls.json has the only copy of the calls that the later release recorded.
func TestCallTotalsOfALaterReleaseAreSetAside(t *testing.T) {
	t.Parallel()
	newer := bytes.Replace(statedirtest.Sample(t, "94d13260", statedir.Calls), []byte(`"version":1`), []byte(`"version":2`), 1)
	dir := statedirtest.DirWith(t, statedir.Calls, newer)
	source := testbed.NewManifest(t).Write().Source()
	a := testbed.NewNode(t).StartAgent(t, "--source", source, "--state-dir", dir).WaitReady()
	rig.Eventually(t, testbed.Timeout, func() error {
		if state := a.Part("calls"); !strings.Contains(state, "calls.json.version-2") {
			return fmt.Errorf("the status of calls is %q", state)
		}
		return nil
	})
	a.Stop()
	if kept, err := os.ReadFile(filepath.Join(dir, "calls.json.version-2")); err != nil || !bytes.Equal(kept, newer) {
		t.Errorf("the copy has %q, %v", kept, err)
	}
	if saved, err := os.ReadFile(filepath.Join(dir, "calls.json")); err != nil || !bytes.HasPrefix(saved, []byte(`{"version":1,`)) {
		t.Errorf("the new file has %q, %v", saved, err)
	}
}
