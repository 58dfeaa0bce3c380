//go:build integration

package redirect_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/redirect"
)

// reason checks the reason of an Unavailable.
func reason(t testing.TB, err error, want redirect.Reason, text string) {
	t.Helper()
	var u *redirect.Unavailable
	if !errors.As(err, &u) || u.Reason != want || !strings.Contains(err.Error(), text) {
		t.Errorf("%v, want %s with %q", err, want, text)
	}
}

// unavailable checks that Open fails for a reason.
func (n *node) unavailable(want redirect.Reason, text string) {
	n.t.Helper()
	r, err := openAsAgent(n.options)
	if err == nil {
		r.Close()
	}
	reason(n.t, err, want, text)
}

func TestNoCgroup2(t *testing.T) {
	n := newNode(t)
	attach := n.options.Cgroup
	defer func() { n.options.Cgroup = attach }()
	tmp := t.TempDir()
	for dir, text := range map[string]string{
		filepath.Join(tmp, "none"): "no such file",
		tmp:                        "is not on a cgroup2 file system",
	} {
		n.options.Cgroup = dir
		n.unavailable(redirect.NoCgroup2, text)
	}
	// This file system is cgroup v1.
	if err := unix.Mount("none", tmp, "cgroup", 0, "none,name=fingerpost-test"); err != nil {
		t.Log("no cgroup of the first version can be mounted here:", err)
		return
	}
	defer func() { _ = unix.Unmount(tmp, 0) }()
	n.options.Cgroup = tmp
	n.unavailable(redirect.NoCgroup2, "is not on a cgroup2 file system")
}

// cilium/cilium#27900, #16078: the agent's container has no cgroup2 mount, or one of its own
// cgroup namespace, which has no pods.
func TestCgroupNamespaceOfAContainer(t *testing.T) {
	n := newNode(t)
	for mount, want := range map[string]string{
		"":          string(redirect.NoCgroup2) + ": no cgroup2 file system is mounted",
		t.TempDir(): string(redirect.AttachPoint) + ": no populated kubepods cgroup found in",
	} {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), containerEnv+"="+n.options.Dir, "MOUNT="+mount)
		cmd.SysProcAttr = &unix.SysProcAttr{Cloneflags: unix.CLONE_NEWNS | unix.CLONE_NEWCGROUP}
		out, err := cmd.CombinedOutput()
		if err != nil || !strings.HasPrefix(string(out), want) {
			t.Errorf("with cgroup2 at %q: %v, %s", mount, err, out)
		}
	}
	n.attached(0)
}

// container prints the result of Open in a container with one cgroup2 mount, or none.
func container(dir string) {
	err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	mounts, err2 := os.ReadFile("/proc/self/mountinfo")
	err = errors.Join(err, err2)
	for line := range strings.Lines(string(mounts)) {
		if mount, fs, ok := strings.Cut(line, " - "); ok && strings.HasPrefix(fs, "cgroup2 ") {
			err = errors.Join(err, unix.Unmount(strings.Fields(mount)[4], unix.MNT_DETACH))
		}
	}
	if at := os.Getenv("MOUNT"); at != "" {
		err = errors.Join(err, unix.Mount("cgroup2", at, "cgroup2", 0, ""))
	}
	if err != nil {
		fmt.Println(err)
		return
	}
	r, err := redirect.Open(redirect.Options{Dir: dir})
	if err == nil {
		r.Close()
	}
	fmt.Println(err)
}

func TestNoBPFFS(t *testing.T) {
	n := newNode(t)
	for dir, text := range map[string]string{
		filepath.Join(t.TempDir(), "pins"):         "is not on a bpf file system",
		filepath.Join(t.TempDir(), "none", "pins"): "no such file",
	} {
		n.options.Dir = dir
		n.unavailable(redirect.NoBPFFS, text)
		if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s was made: %v", dir, err)
		}
	}
	n.attached(0)
}

func TestReadOnlyBPFFS(t *testing.T) {
	n := newNode(t)
	remount := func(flags uintptr) {
		t.Helper()
		if err := unix.Mount("", n.bpffs, "", unix.MS_REMOUNT|unix.MS_BIND|flags, ""); err != nil {
			t.Fatal(err)
		}
	}
	remount(unix.MS_RDONLY)
	n.unavailable(redirect.ReadOnlyBPFFS, "read-only")
	n.attached(0)
	// The programs of the earlier agent still run.
	remount(0)
	r := n.open()
	p := n.services()
	p.allow(r)
	set(t, r, users)
	want := by(t, r, users)
	r.Close()
	remount(unix.MS_RDONLY)
	n.unavailable(redirect.ReadOnlyBPFFS, "read-only")
	same(t, p.dial(users), want)
	remount(0)
	n.open()
}

func TestExclusiveProgram(t *testing.T) {
	n := newNode(t)
	other, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.CGroupSockAddr, AttachType: ebpf.AttachCGroupInet4Connect,
		Instructions: verdict(1), License: "MIT"})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	above := n.options.Cgroup
	below := filepath.Join(above, "below")
	if err := os.Mkdir(below, 0o755); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Remove(below) })
	dir, err := os.Open(above)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	attach := link.RawAttachProgramOptions{Target: int(dir.Fd()), Program: other, Attach: ebpf.AttachCGroupInet4Connect}
	if err := link.RawAttachProgram(attach); err != nil {
		t.Fatal(err)
	}
	for _, cgroup := range []string{above, below} {
		n.options.Cgroup = cgroup
		n.unavailable(redirect.Exclusive, "BPF_F_ALLOW_MULTI")
	}
	if err := link.RawDetachProgram(link.RawDetachProgramOptions{Target: int(dir.Fd()), Program: other, Attach: ebpf.AttachCGroupInet4Connect}); err != nil {
		t.Fatal(err)
	}
	n.options.Cgroup = above
	n.open()
	n.attached(1)
	n.pinned()
}

func TestGarbageAtAPin(t *testing.T) {
	program := func(path string) error {
		p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SocketFilter, Instructions: verdict(0), License: "MIT"})
		if err != nil {
			return err
		}
		defer p.Close()
		return p.Pin(path)
	}
	for name, put := range map[string]struct {
		pin string
		put func(path string) error
	}{
		"a directory for a map":   {"numbers", func(path string) error { return os.MkdirAll(filepath.Join(path, "deep"), 0o700) }},
		"a directory for a link":  {"connect6", func(path string) error { return os.Mkdir(path, 0o700) }},
		"a program for a map":     {"pods", program},
		"a program for a link":    {"getpeername4", program},
		"a map for a link":        {"connect4", func(path string) error { return pin(filepath.Dir(path), filepath.Base(path)) }},
		"a directory yet to come": {"cursor_next", func(path string) error { return os.MkdirAll(filepath.Join(path, "deep"), 0o700) }},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			path := filepath.Join(n.options.Dir, put.pin)
			if err := errors.Join(os.Mkdir(n.options.Dir, 0o700), put.put(path)); err != nil {
				t.Fatal(err)
			}
			n.unavailable(redirect.Garbage, put.pin)
			n.unavailable(redirect.Garbage, put.pin)
			removed, err := redirect.Uninstall(n.options.Dir, false)
			if err != nil || !slices.Contains(removed, path) {
				t.Errorf("removed %q: %v", removed, err)
			}
			n.open()
			n.attached(1)
		})
	}
}

func TestMissingCapability(t *testing.T) {
	n := newNode(t)
	with := func(caps ...uint) error {
		return onThread(func() error {
			hdr := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
			var data [2]unix.CapUserData
			for _, c := range caps {
				data[c/32].Permitted |= 1 << (c % 32)
				data[c/32].Effective |= 1 << (c % 32)
			}
			if err := unix.Capset(&hdr, &data[0]); err != nil {
				return err
			}
			r, err := redirect.Open(n.options)
			if err == nil {
				r.Close()
			}
			return err
		})
	}
	reason(t, with(), redirect.Capability, "CAP_BPF")
	reason(t, with(unix.CAP_NET_ADMIN), redirect.Capability, "CAP_BPF")
	reason(t, with(unix.CAP_BPF), redirect.Capability, "CAP_NET_ADMIN")
	n.attached(0)
	if err := with(unix.CAP_BPF, unix.CAP_NET_ADMIN); err != nil {
		t.Errorf("with both that it needs: %v", err)
	}
	n.attached(1)
}
