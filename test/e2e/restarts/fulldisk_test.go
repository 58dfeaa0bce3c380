//go:build integration

package restarts_test

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// An agent starts although /run is full. The only data that it writes there is its process ID,
// which only error messages need.
func TestAgentStartsOnAFullFileSystem(t *testing.T) {
	run := t.TempDir()
	if err := unix.Mount("tmpfs", run, "tmpfs", 0, "size=16k"); err != nil {
		t.Skip("no file system can be mounted here:", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(run, 0); err != nil {
			t.Error(err)
		}
	})
	s := testbed.NewNode(t)
	s.ADSSocket, s.AdminSocket = filepath.Join(run, "a", "ads.sock"), filepath.Join(run, "b", "admin.sock")
	if err := os.WriteFile(filepath.Join(run, "full"), make([]byte, 1<<20), 0o600); err == nil {
		t.Fatal("the file system is not full")
	}
	s.StartAgent(t, "--source", testbed.NewManifest(t).Write().Source()).WaitReady()
}
