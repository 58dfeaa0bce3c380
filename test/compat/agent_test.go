//go:build integration

package compat_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// agent is an agent that serves testdata/cluster.yaml. It has no network, so all that it knows about the pods' gRPC
// services comes from its state directory.
type agent struct {
	t       *testing.T
	program string
	sockets rig.Sockets
}

// needsAgent skips the test under -short.
func needsAgent(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: skipping a test that starts an agent")
	}
}

// startAgent starts an agent, and waits until it is ready.
func startAgent(t *testing.T, program, stateDir string, flags ...string) *agent {
	a := &agent{t, program, rig.TempSockets(t)}
	a.start(append(a.sockets.TestAgentArgs("--source=file:testdata/cluster.yaml", "--state-dir", stateDir), flags...)...)
	rig.Eventually(t, timeout, func() error {
		_, err := a.query("status --ready")
		return err
	})
	return a
}

// start runs a command in an empty network namespace until the test ends.
func (a *agent) start(args ...string) {
	cmd := exec.Command(a.program, args...)
	cmd.SysProcAttr = rig.OwnNetwork()
	if args[0] == "agent" {
		rig.LaunchAgent(a.t, cmd, nil)
		return
	}
	rig.LaunchForTest(a.t, args[0], cmd, nil)
}

// query returns the JSON output of a command.
func (a *agent) query(command string) ([]byte, error) {
	args, socket := strings.Fields(command), "--admin-socket="+a.sockets.Admin
	if strings.HasPrefix(command, "diagnostics xds ") {
		socket = "--ads-socket=" + a.sockets.ADS
	}
	out, err := output(a.t, a.program, append(args, "-o", "json", socket)...)
	return []byte(out), err
}

// samples has a state directory for each release, named after its commit.
const samples = root + "/internal/testing/statedirtest/testdata"

// stateOf returns a copy of a sample state directory. Calls expire, so their times are set to now.
func stateOf(t *testing.T, sample string) string {
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS(filepath.Join(samples, sample))))
	file := filepath.Join(dir, string(statedir.Calls))
	if calls, err := os.ReadFile(file); err == nil {
		now := time.Now().UTC()
		calls = regexp.MustCompile(`\d{4}-\d\d-\d\d`).ReplaceAll(calls, []byte(now.Format(time.DateOnly)))
		calls = regexp.MustCompile(`T[\d:.]+Z`).ReplaceAll(calls, []byte("T"+now.Format(time.TimeOnly)+"Z"))
		must(t, os.WriteFile(file, calls, 0o600))
	}
	return dir
}
