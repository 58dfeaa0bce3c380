package testbed

import (
	"net"
	"os"
	"os/exec"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/harness"
)

// blackHoleEnv makes the test binary run a command in a network where connects hang.
const blackHoleEnv = "E2E_BLACK_HOLE"

// IsolatedCommand returns a command that runs in its own network namespace and can reach only unix sockets. TCP
// connects fail immediately, or hang if hang is set.
func IsolatedCommand(t *testing.T, hang bool, name string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(name, args...)
	if hang {
		cmd = exec.Command(os.Args[0], append([]string{name}, args...)...)
		cmd.Env = append(os.Environ(), blackHoleEnv+"=1")
	}
	cmd.SysProcAttr = harness.OwnNetwork()
	return cmd
}

// hangConnects routes all traffic to the loopback interface. The kernel drops packets for non-local addresses there, so
// connects get no response.
func hangConnects() error {
	lo, err := loopbackUp()
	if err != nil {
		return err
	}
	return netlink.RouteAdd(&netlink.Route{LinkIndex: lo.Attrs().Index, Scope: netlink.SCOPE_LINK,
		Dst: &net.IPNet{IP: net.IPv4zero, Mask: net.CIDRMask(0, 32)}})
}

// ServeInNetwork starts a gRPC server at addr in a pod's network namespace.
func ServeInNetwork(t *testing.T, network *harness.Network, id, addr, service string) {
	t.Helper()
	if err := network.Do(func() error {
		s, err := demo.StartSample(id, addr, []string{service})
		if err == nil {
			t.Cleanup(s.Stop)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}
