//go:build integration

package redirect_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/redirect"
)

// mounts is a mount namespace.
type mounts struct {
	t    testing.TB
	file string
}

// below creates a mount namespace with a copy of these mounts and the given unshare(1) propagation mode.
func (m mounts) below(propagation string) mounts {
	m.t.Helper()
	// cat keeps the namespace alive until the test ends.
	cmd := exec.Command("nsenter", "--mount="+m.file, "unshare", "--mount", "--propagation", propagation, "cat")
	in, err := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err := errors.Join(err, err2, cmd.Start()); err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { in.Close(); _ = cmd.Wait() })
	if _, err := io.WriteString(in, "ready\n"); err != nil {
		m.t.Fatal(err)
	}
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		m.t.Fatal(err)
	}
	return mounts{m.t, fmt.Sprintf("/proc/%d/ns/mnt", cmd.Process.Pid)}
}

// run runs a program in the mount namespace and returns its output.
func (m mounts) run(args ...string) string {
	m.t.Helper()
	out, err := exec.Command("nsenter", append([]string{"--mount=" + m.file}, args...)...).CombinedOutput()
	if err != nil {
		m.t.Fatalf("%s: %v\n%s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// The init container of the agent's pod mounts in the node's mount namespace. A running
// container that mounts the directory with the propagation HostToContainer must see the file
// system.
func TestBPFFSIsMountedOnTheNode(t *testing.T) {
	dir := t.TempDir()
	here := mounts{t, "/proc/self/ns/mnt"}
	node := here.below("shared") // as with systemd
	agent := node.below("slave")
	for _, first := range []bool{true, false} {
		if mounted, err := redirect.MountFS(node.file, dir); err != nil || mounted != first {
			t.Fatalf("mounted: %t, %v", mounted, err)
		}
	}
	for name, m := range map[string]mounts{"node": node, "agent": agent} {
		if got := m.run("findmnt", "-n", "-o", "FSTYPE", dir); got != "bpf" {
			t.Errorf("the %s has %q at %s", name, got, dir)
		}
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil || fs.Type == unix.BPF_FS_MAGIC {
		t.Errorf("it is mounted elsewhere as well: %v", err)
	}
}

// On a node with private mounts (Alpine, for example) container runtimes refuse a mount with
// propagation, unless the file system is shared.
func TestBPFFSIsSharedWhereMountsArePrivate(t *testing.T) {
	dir := t.TempDir()
	node := mounts{t, "/proc/self/ns/mnt"}.below("private")
	node.run("mount", "-t", "bpf", "bpf", dir)
	if mounted, err := redirect.MountFS(node.file, dir); mounted || err != nil {
		t.Errorf("mounted: %t, %v", mounted, err)
	}
	if got := node.run("findmnt", "-n", "-o", "PROPAGATION", dir); got != "shared" {
		t.Errorf("the mount is %s", got)
	}
}

func TestBPFFSThatCannotBeMounted(t *testing.T) {
	for _, m := range [][2]string{{"", filepath.Join(t.TempDir(), "none")}, {"/proc/self/ns/none", t.TempDir()}} {
		if mounted, err := redirect.MountFS(m[0], m[1]); mounted || !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%q: %t, %v", m, mounted, err)
		}
	}
}

// The agent's container sees only its own directory of the bpf file system. Agents that saw all
// of it may have left programs there.
func TestPinsThatAreMountedByThemselves(t *testing.T) {
	n := newNode(t)
	p := n.services()
	r := n.open()
	p.allow(r)
	set(t, r, users)
	want := by(t, r, users)
	r.Close()

	pins, at := n.options.Dir, filepath.Join(t.TempDir(), "bpf")
	mount := func() {
		t.Helper()
		if err := redirect.MountPins("", pins, at); err != nil {
			t.Fatal(err)
		}
	}
	mount()
	mount()
	if lines := (mounts{t, "/proc/self/ns/mnt"}).run("findmnt", "-n", at); strings.Count(lines, "\n") > 0 {
		t.Errorf("mounted more than once:\n%s", lines)
	}
	n.options.Dir = at
	r = n.open()
	if r.Recreated() != 0 || r.Replaced() {
		t.Errorf("%d programs were made anew, maps replaced: %t", r.Recreated(), r.Replaced())
	}
	same(t, p.dial(users), want)
	n.options.Dir = pins
	n.unavailable(redirect.Busy, "another process")
	r.Close()

	// An agent removes its pins, and the next one uses the same path.
	for range 2 {
		if removed, err := redirect.Uninstall(at, false); err != nil || len(removed) != len(redirect.Programs())+len(redirect.Maps()) {
			t.Errorf("removed %q: %v", removed, err)
		}
		n.attached(0)
		n.options.Dir = at
		n.open().Close()
		n.attached(1)
	}
	// If the directory was removed on the node, the pod of the next agent mounts a new one.
	if _, err := redirect.Uninstall(pins, false); err != nil {
		t.Fatal(err)
	}
	mount()
	n.open().Close()
	if _, err := redirect.Uninstall(pins, false); err != nil {
		t.Fatal(err)
	}
	for _, want := range [][]string{{at}, nil} {
		if removed, err := redirect.UnmountPins(at); err != nil || !slices.Equal(removed, want) {
			t.Errorf("removed %q: %v", removed, err)
		}
	}
}

func TestPinsWithoutABPFFS(t *testing.T) {
	at := filepath.Join(t.TempDir(), "bpf")
	err := redirect.MountPins("", filepath.Join(t.TempDir(), "fingerpost"), at)
	reason(t, err, redirect.NoBPFFS, "is not on a bpf file system")
	if _, err := os.Stat(at); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s was made: %v", at, err)
	}
}
