//go:build integration

package observe_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/test/harness"
)

// off checks that observing a cgroup fails with a one-line reason.
func off(t *testing.T, dir, why string) {
	t.Helper()
	o, err := openAsAgent(dir)
	if err == nil {
		o.Close()
		t.Fatalf("%s is observed, though %s", dir, why)
	}
	if !strings.Contains(err.Error(), why) || strings.Contains(err.Error(), "\n") {
		t.Errorf("%s is off: %v, want %q", dir, err, why)
	}
}

// agentOutput starts an agent with the given changes and returns its output.
func agentOutput(t *testing.T, c *harness.Cgroup, change func(*exec.Cmd)) string {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), roleEnv+"=agent")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
	if c != nil {
		cmd.Env = append(cmd.Env, "CGROUP="+c.Dir)
	}
	change(cmd)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return strings.TrimSpace(string(out))
}

// Each missing capability is reported by name, and the two required ones are sufficient for an unprivileged user.
func TestCapabilities(t *testing.T) {
	c := harness.NewCgroup(t)
	// Only root can read the directory that contains the test binary.
	dir, err := os.MkdirTemp("", "observe-")
	if err == nil {
		err = os.Chmod(dir, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	program, err := os.ReadFile("/proc/self/exe")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "agent"), program, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	for want, caps := range map[string][]uintptr{
		"on":                            {unix.CAP_BPF, unix.CAP_NET_ADMIN},
		"off: CAP_BPF is missing":       {unix.CAP_NET_ADMIN},
		"off: CAP_NET_ADMIN is missing": {unix.CAP_BPF},
		"off: CAP_BPF and CAP_NET_ADMIN are missing": nil,
	} {
		got := agentOutput(t, c, func(cmd *exec.Cmd) {
			cmd.Path, cmd.Dir = filepath.Join(dir, "agent"), "/"
			cmd.SysProcAttr.Credential = &syscall.Credential{Uid: 65534, Gid: 65534}
			cmd.SysProcAttr.AmbientCaps = caps
		})
		if got != want {
			t.Errorf("with %v: %s, want %s", caps, got, want)
		}
	}
	// The capabilities of a user namespace do not suffice.
	got := agentOutput(t, c, func(cmd *exec.Cmd) {
		cmd.SysProcAttr.Cloneflags = unix.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: 0, Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: 0, Size: 1}}
	})
	if !strings.HasPrefix(got, "off: BPF is not permitted: ") {
		t.Errorf("in a user namespace: %s", got)
	}
}

// mounts returns the mount points of cgroup file systems in reverse order.
func mounts(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		t.Fatal(err)
	}
	var dirs []string
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); strings.HasPrefix(f[2], "cgroup") || f[2] == "tracefs" || f[2] == "debugfs" {
			dirs = append([]string{f[1]}, dirs...)
		}
	}
	return strings.Join(dirs, " ")
}

// private runs a command in its own mount namespace.
func private(cmd *exec.Cmd) {
	cmd.SysProcAttr.Cloneflags = unix.CLONE_NEWNS
	cmd.SysProcAttr.Unshareflags = unix.CLONE_NEWNS // the mounts become private
}

// kmesh-net/kmesh#1797, merbridge/merbridge#124: the host has no cgroup2, or the agent's
// container does not mount it.
func TestNoCgroup2(t *testing.T) {
	harness.NewCgroup(t)
	got := agentOutput(t, nil, func(cmd *exec.Cmd) {
		private(cmd)
		cmd.Env = append(cmd.Env, "UNMOUNT="+mounts(t))
	})
	if want := "off: no cgroup2 file system is mounted"; !strings.HasPrefix(got, want) {
		t.Errorf("%s, want %s", got, want)
	}
}

// cilium/cilium#27900: a container that mounts cgroup2 in its own cgroup namespace sees only itself. The observer must
// turn off instead of silently observing no pods.
func TestCgroupNamespaceOfItsOwn(t *testing.T) {
	c := harness.NewCgroup(t)
	at := t.TempDir()
	got := agentOutput(t, nil, func(cmd *exec.Cmd) {
		private(cmd)
		cmd.SysProcAttr.Unshareflags |= unix.CLONE_NEWCGROUP
		c.Hold(cmd.SysProcAttr)
		cmd.Env = append(cmd.Env, "UNMOUNT="+mounts(t), "MOUNT="+at)
	})
	if want := "off: no populated kubepods cgroup found in " + at + ";"; !strings.HasPrefix(got, want) {
		t.Errorf("%s, want %s", got, want)
	}
	// On a containerized node, as with kind, the pods cgroup is nested more deeply.
	pods := c.Below(t, "kubelet.slice").Below(t, "kubelet-kubepods.slice")
	process := exec.Command("sleep", "60")
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
	pods.Hold(process.SysProcAttr)
	if err := process.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = process.Process.Kill(); _ = process.Wait() }()
	got = agentOutput(t, nil, func(cmd *exec.Cmd) {
		private(cmd)
		cmd.SysProcAttr.Unshareflags |= unix.CLONE_NEWCGROUP
		c.Hold(cmd.SysProcAttr)
		cmd.Env = append(cmd.Env, "UNMOUNT="+mounts(t), "MOUNT="+at)
	})
	if got != "on" {
		t.Errorf("a node that is a container: %s", got)
	}
}

// coroot/coroot#245: neither tracefs nor debugfs may be needed.
func TestNoTracefs(t *testing.T) {
	got := agentOutput(t, harness.NewCgroup(t), func(cmd *exec.Cmd) {
		private(cmd)
		var tracing []string
		for _, dir := range strings.Fields(mounts(t)) {
			if strings.Contains(dir, "trac") || strings.Contains(dir, "debug") {
				tracing = append(tracing, dir)
			}
		}
		cmd.Env = append(cmd.Env, "UNMOUNT="+strings.Join(append(tracing, "/sys/kernel/tracing", "/sys/kernel/debug"), " "))
	})
	if got != "on" {
		t.Error(got)
	}
}

func TestDirectoryThatIsNoCgroup(t *testing.T) {
	off(t, t.TempDir(), "is not a cgroup2 directory")
}

func TestNoObserver(t *testing.T) {
	var none *observe.Observer
	if err := none.Read(); err != nil {
		t.Error(err)
	}
	none.All(func(s observe.Stat) { t.Errorf("%+v", s) })
	if totals, err := none.Totals(); err != nil || totals.Connects != 0 {
		t.Errorf("%+v, %v", totals, err)
	}
}
