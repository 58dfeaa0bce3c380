// Package testbed provides the fixtures of the end-to-end tests: nodes, agents, pods, sidecars and xDS clients.
// Fixtures are cleaned up when their test ends, and Wait methods fail the test after [Timeout]. A package that uses
// them must call [Main] or [MainOnLoopback] from its TestMain.
package testbed

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"
	"go.uber.org/goleak"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// Program is the path of the fingerpost binary under test.
var Program string

func init() { fixture.Program = &Program }

// A Role is an alternative entry point of the test binary. It runs instead of the tests if its environment variable is
// set, and receives the variable's value.
type Role struct {
	Env string
	Run func(value string)
}

// Main implements TestMain for the packages under test/e2e. It builds fingerpost, runs the tests in a network namespace
// and checks for leaked goroutines. It fails if the user cannot create a namespace.
func Main(m *testing.M, roles ...Role) { runMain(m, false, roles) }

// MainOnLoopback is like [Main], for packages whose agents, sidecars and clients connect only to loopback addresses,
// except in tests that call [RequireOwnNetwork]. If the user cannot create a namespace, the tests run in the host's.
func MainOnLoopback(m *testing.M, roles ...Role) { runMain(m, true, roles) }

// RequireOwnNetwork skips a test if this process is in the host's network namespace.
func RequireOwnNetwork(t *testing.T) {
	t.Helper()
	if os.Getenv(fixture.NetworkEnv) == "" {
		t.Skip("this user cannot create a network namespace")
	}
}

func runMain(m *testing.M, onLoopback bool, roles []Role) {
	for _, r := range append(roles, Role{blackHoleEnv, becomeIsolated}, Role{probeEnv, probeNetwork}) {
		if value := os.Getenv(r.Env); value != "" {
			r.Run(value)
			return
		}
	}
	Program = os.Getenv(fixture.NetworkEnv)
	if Program == "" {
		if err := buildAndRun(m, onLoopback); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	if _, err := loopbackUp(); err != nil {
		fmt.Fprintln(os.Stderr, "loopback interface:", err)
		os.Exit(1)
	}
	goleak.VerifyTestMain(harness.Main{M: m}, knownLeak)
}

// Connections to the fake kubelet linger for a second after the client closes them.
var knownLeak = goleak.IgnoreTopFunction("github.com/moby/spdystream.(*Connection).shutdown")

// buildAndRun builds the binary unless make test already has, and runs the tests, in a network namespace if possible.
func buildAndRun(m *testing.M, onLoopback bool) error {
	var denied error
	if out, err := fixture.SelfInNetwork(probeEnv+"=1", nil).CombinedOutput(); err != nil {
		denied = fmt.Errorf("cannot create a network namespace: %w %s", err, out)
	}
	if denied != nil && !onLoopback {
		return denied
	}
	dir, err := os.MkdirTemp("", "fingerpost-e2e-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if Program, err = rig.BuildFingerpost(dir); err != nil {
		return err
	}
	if err := os.Setenv(tools.FingerpostEnv, Program); err != nil {
		return err
	}
	if denied != nil {
		if code := (harness.Main{M: m}).Run(); code != 0 {
			return fmt.Errorf("exit status %d", code)
		}
		return goleak.Find(knownLeak)
	}
	tests := fixture.TestsInNetwork(os.Args[1:]...)
	tests.Stdin, tests.Stdout, tests.Stderr = os.Stdin, os.Stdout, os.Stderr
	return tests.Run()
}

// probeEnv makes the test binary only check that it can configure its network namespace. AppArmor on Ubuntu 24.04 lets
// users create a namespace, but denies them the capabilities in it.
const probeEnv = "E2E_PROBE_NETWORK"

func probeNetwork(string) {
	if _, err := loopbackUp(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func loopbackUp() (netlink.Link, error) {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return nil, err
	}
	return lo, netlink.LinkSetUp(lo)
}

// becomeIsolated configures this process's network namespace so that every connect hangs, then execs the command in its
// arguments.
func becomeIsolated(string) {
	err := hangConnects()
	if err == nil {
		err = os.Unsetenv(blackHoleEnv)
	}
	if err == nil {
		err = syscall.Exec(os.Args[1], os.Args[1:], os.Environ())
	}
	fmt.Fprintln(os.Stderr, "failed to set up the black hole network:", err)
	os.Exit(1)
}

// BuildWithFaults builds fingerpost with fault injection and returns its path. The agent's fault_inject.go files list
// the faults.
func BuildWithFaults(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "fingerpost")
	build := exec.CommandContext(t.Context(), "go", "build", "-tags", "faults,grpcnotrace", "-o", path,
		"github.com/fingerpost/fingerpost/cmd/fingerpost")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return path
}
