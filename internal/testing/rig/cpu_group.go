package rig

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
	"github.com/fingerpost/fingerpost/internal/testing/testcgroup"
)

// CPUGroup is a cgroup with the CPU controller, as a kubelet or a container runtime creates it. With cgroup v1, it has
// the same path in that controller's hierarchy and in cgroup v2. It is removed after the test.
type CPUGroup struct {
	t       testing.TB
	cpu     string
	unified string // equal to cpu with cgroup v2
}

// NewKubepods enables the CPU controller for podsDir, a cgroup v2 directory two levels below the root. The test must
// own the directory and its parent.
func NewKubepods(t testing.TB, podsDir string) *CPUGroup {
	t.Helper()
	mounts, err := cgroupfs.Mounts()
	if err != nil {
		t.Fatal(err)
	}
	parent := filepath.Dir(podsDir)
	root := &CPUGroup{t: t, cpu: filepath.Dir(parent), unified: filepath.Dir(parent)}
	if i := slices.IndexFunc(mounts, func(m cgroupfs.Mount) bool { return m.HasCPU }); i >= 0 {
		root.cpu = mounts[i].Point
	}
	if root.isV2() {
		if err := testcgroup.VacateNamespaceRoot(root.cpu); err != nil {
			t.Fatal(err)
		}
	}
	pods := root.Child(filepath.Base(parent)).Child(filepath.Base(podsDir))
	if pods.isV2() {
		pods.vacate()
	}
	pods.Request(1000 * runtime.NumCPU())
	return pods
}

func (g *CPUGroup) isV2() bool { return g.cpu == g.unified }

// vacate moves the processes to a child until the test ends. In cgroup v2, only leaves and the root can have both
// processes and a controller.
func (g *CPUGroup) vacate() {
	leaf := filepath.Join(g.cpu, "test")
	g.mkdir(leaf)
	testcgroup.MoveProcesses(g.cpu, leaf)
	g.t.Cleanup(func() {
		g.write(g.cpu, "cgroup.subtree_control", "-cpu")
		testcgroup.MoveProcesses(leaf, g.cpu)
	})
}

// Child returns a child, and creates it if necessary.
func (g *CPUGroup) Child(name string) *CPUGroup {
	g.t.Helper()
	if g.isV2() {
		g.write(g.cpu, "cgroup.subtree_control", "+cpu")
	}
	child := &CPUGroup{t: g.t, cpu: filepath.Join(g.cpu, name), unified: filepath.Join(g.unified, name)}
	g.mkdir(child.cpu)
	g.mkdir(child.unified)
	return child
}

func (g *CPUGroup) mkdir(dir string) {
	g.t.Helper()
	err := os.Mkdir(dir, 0o755)
	if errors.Is(err, os.ErrExist) {
		return
	}
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() { g.rmdir(dir) })
}

// Remove removes a cgroup whose processes have exited.
func (g *CPUGroup) Remove() {
	g.rmdir(g.cpu)
	g.rmdir(g.unified)
}

func (g *CPUGroup) rmdir(dir string) {
	// The kernel may still count a process that has just exited.
	Until(g.t, 10*time.Second, dir+" is removed", func() bool {
		err := os.Remove(dir)
		return err == nil || errors.Is(err, os.ErrNotExist)
	})
}

// Request sets the weight of a CPU request, as the kubelet and runc 1.2 do.
func (g *CPUGroup) Request(millicores int) *CPUGroup {
	g.t.Helper()
	weight := max(2, millicores*1024/1000)
	if g.isV2() {
		weight = 1 + (weight-2)*9999/262142
	}
	g.write(g.cpu, g.weightFile(), weight)
	return g
}

// Limit sets a CPU limit. Zero removes it.
func (g *CPUGroup) Limit(millicores int) {
	g.t.Helper()
	file, quota := "cpu.cfs_quota_us", "-1"
	if g.isV2() {
		file, quota = "cpu.max", "max"
	}
	if millicores > 0 {
		quota = strconv.Itoa(100 * millicores)
	}
	g.write(g.cpu, file, quota)
}

// Weight returns the current weight.
func (g *CPUGroup) Weight() int {
	g.t.Helper()
	var weight int
	text, err := os.ReadFile(filepath.Join(g.cpu, g.weightFile()))
	if err == nil {
		_, err = fmt.Sscan(string(text), &weight)
	}
	if err != nil {
		g.t.Fatal(err)
	}
	return weight
}

func (g *CPUGroup) weightFile() string {
	if g.isV2() {
		return "cpu.weight"
	}
	return "cpu.shares"
}

// CPUTime returns the CPU time that the cgroup and its descendants have used.
func (g *CPUGroup) CPUTime() time.Duration {
	g.t.Helper()
	var microseconds time.Duration
	text, err := os.ReadFile(filepath.Join(g.unified, "cpu.stat"))
	if err == nil {
		_, err = fmt.Sscanf(string(text), "usage_usec %d", &microseconds)
	}
	if err != nil {
		g.t.Fatal(err)
	}
	return microseconds * time.Microsecond
}

// Add moves a process into the cgroup.
func (g *CPUGroup) Add(pid int) {
	g.t.Helper()
	g.write(g.cpu, "cgroup.procs", pid)
	g.write(g.unified, "cgroup.procs", pid)
}

func (g *CPUGroup) write(dir, file string, value any) {
	g.t.Helper()
	if err := os.WriteFile(filepath.Join(dir, file), fmt.Append(nil, value), 0); err != nil {
		g.t.Fatal(err)
	}
}

// Loops are processes that use all the CPU time that they get.
type Loops struct{ commands []*exec.Cmd }

// KeepBusy starts enough loops in the cgroup to occupy all cores. They run until they are stopped or the test ends, and
// for at most ten minutes of CPU time.
func (g *CPUGroup) KeepBusy() *Loops {
	g.t.Helper()
	l := &Loops{}
	g.t.Cleanup(l.Stop)
	for range 2 * runtime.NumCPU() {
		cmd := exec.Command("sh", "-c", "ulimit -t 600; while :; do :; done")
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if err := cmd.Start(); err != nil {
			g.t.Fatal(err)
		}
		l.commands = append(l.commands, cmd)
		g.Add(cmd.Process.Pid)
	}
	return l
}

// Stop ends the loops.
func (l *Loops) Stop() {
	for _, cmd := range l.commands {
		_ = cmd.Process.Kill()
	}
	for _, cmd := range l.commands {
		_ = cmd.Wait()
	}
	l.commands = nil
}
