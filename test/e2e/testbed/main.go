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
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/test/harness"
)

// Program is the path of the built fingerpost.
var Program string

// networkEnv holds the path of the built program in the process that runs the tests.
// That process has a network namespace of its own, with nothing but a loopback
// interface: no test can reach the cluster addresses in its manifests, and nothing
// leaves the machine.
const networkEnv = "FINGERPOST_E2E_HOST"

// A Role is another program that the test binary can be: it runs if the environment
// variable is set, and gets its value.
type Role struct {
	Env string
	Run func(value string)
}

// Main is TestMain of the packages under test/e2e. It builds fingerpost, runs the
// tests in a network namespace and checks that no goroutine is left.
func Main(m *testing.M, roles ...Role) {
	for _, r := range append(roles, Role{blackHoleEnv, becomeIsolated}) {
		if value := os.Getenv(r.Env); value != "" {
			r.Run(value)
			return
		}
	}
	if Program = os.Getenv(networkEnv); Program == "" {
		os.Exit(runInNetwork())
	}
	if _, err := loopbackUp(); err != nil {
		fmt.Fprintln(os.Stderr, "loopback interface:", err)
		os.Exit(1)
	}
	goleak.VerifyTestMain(harness.Main{M: m},
		// A connection to the kubelet of the tests that its client has closed ends after a second.
		goleak.IgnoreTopFunction("github.com/moby/spdystream.(*Connection).shutdown"))
}

// runInNetwork builds the program, runs the tests in a process of their own and
// returns its exit code.
func runInNetwork() int {
	dir, err := os.MkdirTemp("", "fingerpost-e2e-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "fingerpost")
	if out, err := exec.Command("go", "build", "-o", path, "github.com/fingerpost/fingerpost/cmd/fingerpost").CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "build of cmd/fingerpost: %v\n%s", err, out)
		return 1
	}
	tests := exec.Command(os.Args[0], os.Args[1:]...)
	tests.Stdin, tests.Stdout, tests.Stderr = os.Stdin, os.Stdout, os.Stderr
	tests.Env = append(os.Environ(), networkEnv+"="+path, harness.FingerpostEnv+"="+path)
	tests.SysProcAttr = harness.OwnNetwork()
	tests.SysProcAttr.Pdeathsig = unix.SIGKILL
	if err := tests.Run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

func loopbackUp() (netlink.Link, error) {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return nil, err
	}
	return lo, netlink.LinkSetUp(lo)
}

// becomeIsolated turns the network namespace of this process into one where every
// connect hangs, and then becomes the command of its arguments.
func becomeIsolated(string) {
	err := hangConnects()
	if err == nil {
		err = os.Unsetenv(blackHoleEnv)
	}
	if err == nil {
		err = syscall.Exec(os.Args[1], os.Args[1:], os.Environ())
	}
	fmt.Fprintln(os.Stderr, "network in which connects hang:", err)
	os.Exit(1)
}
