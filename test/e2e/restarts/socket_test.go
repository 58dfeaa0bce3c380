//go:build integration

package restarts_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// Pods of any user may connect to the ADS socket. Only the agent's user may connect to the admin
// socket.
func TestSocketModesDoNotDependOnTheUmask(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	args := append([]string{"-c", `umask 077; exec "$0" "$@"`, testbed.Program}, s.AgentArgs("--source", w.Write().Source())...)
	s.StartAgentCommand(t, exec.Command("sh", args...)).WaitReady()
	for path, want := range map[string]fs.FileMode{
		filepath.Dir(s.ADSSocket): fs.ModeDir | 0o755,
		s.ADSSocket:               fs.ModeSocket | 0o666,
		filepath.Join(filepath.Dir(s.ADSSocket), "unknown.sock"): fs.ModeSocket | 0o666,
		s.AdminSocket: fs.ModeSocket | 0o600,
	} {
		info, err := os.Lstat(path)
		if err != nil {
			t.Error(err)
		} else if info.Mode() != want {
			t.Errorf("%s has the mode %v, want %v", filepath.Base(path), info.Mode(), want)
		}
	}
}
