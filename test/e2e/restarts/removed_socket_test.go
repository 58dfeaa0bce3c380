//go:build integration

package restarts_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// No new client can reach a socket whose file was removed, so the status must report it.
func TestStatusReportsARemovedSocket(t *testing.T) {
	for _, name := range []string{"ads.sock", "unknown.sock"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, s := testbed.NewManifest(t), testbed.NewNode(t)
			a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
			path := filepath.Join(filepath.Dir(s.ADSSocket), name)
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
			if part := testbed.Query[agent.Status](t, a, "status").Parts["sockets"]; !strings.Contains(part, path) || !strings.HasPrefix(part, "off: ") {
				t.Errorf("status of the sockets is %q", part)
			}
			for _, flag := range []string{"--check", "--ready"} {
				_, errs, code := testbed.RunCommand(t, "status", flag, "--admin-socket", s.AdminSocket)
				if code != 1 || !strings.Contains(errs, name) || strings.Count(errs, "\n") != 1 {
					t.Errorf("status %s: exit %d, %q", flag, code, errs)
				}
			}
		})
	}
}
