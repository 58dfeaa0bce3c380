package rig

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
)

// Sockets has the paths of an agent's sockets.
type Sockets struct{ ADS, Admin string }

// SocketsIn returns sockets in subdirectories of dir, which the agent creates.
func SocketsIn(dir string) Sockets {
	return Sockets{ADS: filepath.Join(dir, "run", "ads.sock"), Admin: filepath.Join(dir, "admin", "admin.sock")}
}

// TempSockets returns sockets in a directory that is removed when the test ends.
func TempSockets(t testing.TB) Sockets {
	t.Helper()
	// The path of a unix socket is limited to 107 bytes. t.TempDir contains the test's name, and could be longer.
	dir, err := os.MkdirTemp("", "fp-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return SocketsIn(dir)
}

// AgentArgs returns the command line of an agent that has its defaults, except for the sockets and flags.
func (s Sockets) AgentArgs(flags ...string) []string {
	return append([]string{"agent", "--ads-socket", s.ADS, "--admin-socket", s.Admin}, flags...)
}

// TestAgentArgs is like AgentArgs, for an agent of node n1 that has no TCP listeners and no state directory. flags come
// last, and override those settings.
func (s Sockets) TestAgentArgs(flags ...string) []string {
	return append(s.AgentArgs("--node-name", "n1", "--http-address", "", "--peer-address", "", "--state-dir", ""), flags...)
}

// PodsCgroupEnv is the variable of the agent's --redirect-cgroup. A command that sets it to the empty string makes its
// agent search for the pods' cgroup.
const PodsCgroupEnv = "FINGERPOST_REDIRECT_CGROUP"

// LaunchAgent is [LaunchForTest] for an agent. The agent gets the CPU priority that it has on a node.
//
// Unless the command names the pods' cgroup, the agent gets an empty one. Otherwise it would search the machine, and
// attach its eBPF programs to the pods of another test.
func LaunchAgent(t testing.TB, cmd *exec.Cmd, network *Network) *Command {
	t.Helper()
	cmd.Env = append([]string{PodsCgroupEnv + "=" + newEmptyCgroup(t)}, cmd.Environ()...) // the last value counts
	group := newDataPlaneGroup(t)
	agent := LaunchForTest(t, "agent", cmd, network)
	if err := group.Add(cmd.Process.Pid); err != nil {
		t.Fatal(err)
	}
	return agent
}

// newEmptyCgroup returns the directory of a cgroup v2 that is removed when the test ends. It returns "" if an agent could
// not attach to any cgroup.
func newEmptyCgroup(t testing.TB) string {
	t.Helper()
	mounts, err := cgroupfs.Mounts()
	if err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(mounts, func(m cgroupfs.Mount) bool { return m.IsV2 })
	if i < 0 || !HasAgentCapabilities() || InUserNamespace() {
		return ""
	}
	dir, err := os.MkdirTemp(mounts[i].Point, "fingerpost-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.Remove(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
