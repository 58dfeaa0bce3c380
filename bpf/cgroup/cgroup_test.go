//go:build integration

package cgroup_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/cgroup"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The cgroup's name depends on the kubelet's cgroup driver, and its location on --cgroup-root (which kind sets).
func TestCgroupOfPods(t *testing.T) {
	// tree creates nested cgroups, the last with a process.
	tree := func(t *testing.T, paths ...string) string {
		t.Helper()
		root := harness.NewCgroup(t)
		made := map[string]*harness.Cgroup{}
		at := root
		for _, path := range paths {
			at = root
			dir := ""
			for name := range strings.SplitSeq(path, "/") {
				dir += "/" + name
				if made[dir] == nil {
					made[dir] = at.Below(t, name)
				}
				at = made[dir]
			}
		}
		process := exec.Command("sleep", "60")
		process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		at.Hold(process.SysProcAttr)
		if err := process.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = process.Process.Kill(); _ = process.Wait() })
		return root.Dir
	}
	for _, test := range []struct {
		name  string
		paths []string
		want  string
	}{
		{"cgroupfs", []string{"system", "kubepods/burstable/pod1"}, "kubepods"},
		{"systemd", []string{"system.slice/kubelet.service", "kubepods.slice/kubepods-pod1.slice"}, "kubepods.slice"},
		{"kind", []string{"init.scope", "kubelet/kubepods/pod1"}, "kubelet/kubepods"},
		{"kind with systemd", []string{"kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-pod1.slice"}, "kubelet.slice/kubelet-kubepods.slice"},
		{"cgroup root of two", []string{"a/b/kubepods/pod1"}, "a/b/kubepods"},
		{"left over from another driver", []string{"kubepods/burstable", "kubepods.slice/kubepods-pod1.slice"}, "kubepods.slice"},
		{"of a node that is a container of this host", []string{"docker/4711/kubelet/kubepods"}, ""},
		{"of a container", []string{"init"}, ""},
		{"without processes", []string{"kubepods", "system"}, ""},
		{"something like it", []string{"mykubepods"}, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			root := tree(t, test.paths...)
			own := harness.NewCgroup(t)
			got, err := cgroup.FindPods([]string{t.TempDir(), "/nowhere/at/all", own.Dir, root})
			if test.want == "" {
				if err == nil || !strings.Contains(err.Error(), "no populated kubepods cgroup found in "+own.Dir+", "+root+";") {
					t.Errorf("%q, %v", got, err)
				}
			} else if err != nil || got != filepath.Join(root, test.want) {
				t.Errorf("%q, %v, want %s", got, err, test.want)
			}
		})
	}
	for _, points := range [][]string{nil, {t.TempDir()}, {"/nowhere/at/all"}} {
		if got, err := cgroup.FindPods(points); !errors.Is(err, cgroup.ErrNone) {
			t.Errorf("without cgroup2, %q: %q, %v", points, got, err)
		}
	}
}

// The other program may be attached after the agent's.
func TestSharedFindsExclusiveProgramAbove(t *testing.T) {
	above := harness.NewCgroup(t)
	pods := above.Below(t, "kubepods")
	connect4 := func() error { return cgroup.Shared(pods.Dir, ebpf.CGroupSockAddr, ebpf.AttachCGroupInet4Connect) }
	if err := connect4(); err != nil {
		t.Fatal(err)
	}
	p, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Type: ebpf.CGroupSockAddr, AttachType: ebpf.AttachCGroupInet4Connect, License: "MIT",
		Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 1), asm.Return()},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	ours, err := link.AttachCgroup(link.CgroupOptions{Path: pods.Dir, Attach: ebpf.AttachCGroupInet4Connect, Program: p})
	if err != nil {
		t.Fatal(err)
	}
	defer ours.Close()
	dir, err := os.Open(above.Dir)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if err := link.RawAttachProgram(link.RawAttachProgramOptions{Target: int(dir.Fd()), Program: p, Attach: ebpf.AttachCGroupInet4Connect}); err != nil {
		t.Fatal(err)
	}
	if err := connect4(); err == nil || !strings.Contains(err.Error(), "BPF_F_ALLOW_MULTI") {
		t.Errorf("beside a program that would be the only one: %v", err)
	}
	if err := link.RawDetachProgram(link.RawDetachProgramOptions{Target: int(dir.Fd()), Program: p, Attach: ebpf.AttachCGroupInet4Connect}); err != nil {
		t.Fatal(err)
	}
	if err := connect4(); err != nil {
		t.Error(err)
	}
}

func TestErrorsNameWhatIsMissing(t *testing.T) {
	for _, test := range []struct {
		got  error
		want string
	}{
		{cgroup.NotLoaded(&ebpf.VerifierError{Cause: unix.EACCES, Log: []string{"0: R1=ctx()", "R6 pointer arithmetic prohibited", "processed 2 insns"}}, "Linux 5.9"), "rejected the program: permission denied: R6 pointer arithmetic prohibited"},
		{cgroup.NotLoaded(&ebpf.VerifierError{Cause: unix.EINVAL}, "Linux 5.9"), "lacks a required feature; use Linux 5.9 or later"},
		{cgroup.NotLoaded(unix.EPERM, "Linux 5.9"), "BPF is not permitted"},
		{cgroup.NotLoaded(ebpf.ErrNotSupported, "Linux 5.9"), "lacks a required feature; use Linux 5.9 or later"},
		{cgroup.NotAttached(unix.EPERM, "/cg"), "the cgroup or an ancestor has a program without BPF_F_ALLOW_MULTI"},
		{cgroup.NotAttached(unix.E2BIG, "/cg"), "the limit of 64 programs"},
		{cgroup.NotAttached(unix.EBADF, "/cg"), "/cg is not a cgroup2 directory"},
		{cgroup.NotAttached(unix.EIO, "/cg"), "to cgroup /cg: input/output error"},
	} {
		if os.Geteuid() != 0 && strings.Contains(test.want, "permit") {
			continue // the reason is then a missing capability
		}
		if !strings.Contains(test.got.Error(), test.want) || strings.Contains(test.got.Error(), "\n") {
			t.Errorf("%v, want %q", test.got, test.want)
		}
	}
	if err := cgroup.Permitted(ebpf.SockOps); err != nil && os.Geteuid() == 0 {
		t.Errorf("not permitted here: %v", err)
	}
	if err := cgroup.Permitted(ebpf.ProgramType(999)); err == nil || !strings.Contains(err.Error(), cgroup.Kernel()) {
		t.Errorf("a type that no kernel has: %v", err)
	}
}
