//go:build integration

package testcgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newGroup(t *testing.T, priority Priority) *Group {
	t.Helper()
	g, err := New(priority)
	must(t, err)
	if g.dir == "" {
		t.Fatal("this test requires root and the CPU controller")
	}
	t.Cleanup(func() {
		must(t, g.Remove())
		if _, err := os.Stat(g.dir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s was not removed: %v", g.dir, err)
		}
	})
	return g
}

// start runs a command until the test ends, and returns its process ID.
func start(t *testing.T, command ...string) int {
	t.Helper()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return cmd.Process.Pid
}

func cpuTime(t *testing.T, pid int) (used time.Duration) {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", pid))
	must(t, err)
	_, err = fmt.Sscan(string(text), &used)
	must(t, err)
	return used
}

func TestBusyProcessesShareACPUByPriority(t *testing.T) {
	status, err := os.ReadFile("/proc/self/status")
	must(t, err)
	var cpu int
	_, allowed, _ := strings.Cut(string(status), "Cpus_allowed_list:")
	_, err = fmt.Sscan(allowed, &cpu)
	must(t, err)
	loop := []string{"taskset", "-c", fmt.Sprint(cpu), "sh", "-c", "ulimit -t 60; while :; do :; done"}

	application := start(t, newGroup(t, Application).Wrap(loop...)...)
	idle := start(t, newGroup(t, Idle).Wrap(loop...)...)
	group := newGroup(t, DataPlane)
	dataPlane := start(t, loop...)
	must(t, group.Add(dataPlane))

	before := map[int]time.Duration{}
	for _, pid := range []int{application, idle, dataPlane} {
		before[pid] = cpuTime(t, pid)
	}
	used := func(pid int) time.Duration { return cpuTime(t, pid) - before[pid] }
	for deadline := time.Now().Add(time.Minute); used(application) < 400*time.Millisecond && time.Now().Before(deadline); {
		time.Sleep(20 * time.Millisecond)
	}
	if used(dataPlane) < 2*used(application) || used(application) < 5*used(idle) {
		t.Errorf("the data plane got %v, the application %v, and the idle process %v",
			used(dataPlane), used(application), used(idle))
	}
}

func TestOnlyGroupsOfExitedProcessesAreAbandoned(t *testing.T) {
	own := newGroup(t, Application)
	exited := exec.Command("true")
	must(t, exited.Run())
	abandoned := filepath.Join(own.hierarchy.root, fmt.Sprint(groupPrefix, exited.Process.Pid, "-1"))
	must(t, os.Mkdir(abandoned, 0o755))
	must(t, own.Add(exited.Process.Pid))

	must(t, RemoveAbandoned())
	if _, err := os.Stat(abandoned); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%s was not removed: %v", abandoned, err)
	}
	_, err := os.Stat(own.dir)
	must(t, err)
}

// A directory stands in for the hierarchy, because a machine may have bound its CPU controller to cgroup v1.
func TestProcessStaysInItsNodeWithCgroupV2(t *testing.T) {
	mounts, err := cgroupfs.Mounts()
	must(t, err)
	i := slices.IndexFunc(mounts, func(m cgroupfs.Mount) bool { return m.IsV2 })
	if i < 0 {
		t.Fatal("this test requires a cgroup2 mount")
	}
	node, err := os.MkdirTemp(mounts[i].Point, nodePrefix)
	must(t, err)
	realNode := &Group{dir: node}
	t.Cleanup(func() { must(t, realNode.Remove()) })
	inNode := start(t, "sleep", "60")
	must(t, realNode.Add(inNode))
	outside := start(t, "sleep", "60")

	h := hierarchy{root: t.TempDir(), isV2: true}
	must(t, os.Mkdir(filepath.Join(h.root, filepath.Base(node)), 0o755))
	g, err := h.newGroup(DataPlane)
	must(t, err)
	must(t, g.Add(outside))
	must(t, g.Add(inNode))
	for file, want := range map[string]string{
		filepath.Join(h.root, "cgroup.subtree_control"):          "+cpu",
		filepath.Join(h.root, filepath.Base(node), "cpu.weight"): "300",
		filepath.Join(g.dir, "cpu.weight"):                       "300",
		filepath.Join(g.dir, "cgroup.procs"):                     fmt.Sprint(outside),
	} {
		if got, err := os.ReadFile(file); err != nil || string(got) != want {
			t.Errorf("%s has %q, want %q: %v", file, got, want, err)
		}
	}
}
