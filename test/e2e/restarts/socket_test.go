//go:build integration

package restarts_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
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

// No new client can reach a socket whose file was removed, so the probes must fail until the agent has recreated it.
func TestStatusReportsARemovedSocket(t *testing.T) {
	for _, name := range []string{"ads.sock", "unknown.sock"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, s := testbed.NewManifest(t), testbed.NewNode(t)
			s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
			status := func(flags ...string) (string, int) {
				_, errs, code := testbed.RunCommand(t, append([]string{"status", "--admin-socket", s.AdminSocket}, flags...)...)
				return errs, code
			}
			waitExitCode := func(want int, flags ...string) {
				rig.Eventually(t, testbed.Timeout, func() error {
					if errs, code := status(flags...); code != want {
						return fmt.Errorf("status %s: exit %d, %q", flags, code, errs)
					}
					return nil
				})
			}
			// A file in its place keeps the agent from recreating the socket.
			path := filepath.Join(filepath.Dir(s.ADSSocket), name)
			if err := errors.Join(os.WriteFile(path+".file", nil, 0o600), os.Rename(path+".file", path)); err != nil {
				t.Fatal(err)
			}
			waitExitCode(1)
			out, _, _ := testbed.RunCommand(t, "status", "-o", "json", "--admin-socket", s.AdminSocket)
			var got agent.Status
			err := json.Unmarshal([]byte(out), &got)
			if part := got.Parts["sockets"]; !strings.Contains(part, path) || !strings.HasPrefix(part, "off: ") {
				t.Errorf("status of the sockets is %q: %v", part, err)
			}
			for _, flag := range []string{"--check", "--ready"} {
				if errs, code := status(flag); code != 1 || !strings.Contains(errs, name) || strings.Count(errs, "\n") != 1 {
					t.Errorf("status %s: exit %d, %q", flag, code, errs)
				}
			}
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
			waitExitCode(0, "--ready")
		})
	}
}
