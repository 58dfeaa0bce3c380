package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// Cgroup is a cgroup v2 owned by a test.
type Cgroup struct {
	Dir string
	fd  *os.File
}

var cgroups atomic.Int64

// NewCgroup creates a cgroup that is removed after the test. It mounts cgroup2 if the machine has no mount. If
// that fails the test is skipped, or fails if [RequireEnv] is 1.
func NewCgroup(t testing.TB) *Cgroup {
	t.Helper()
	c, err := newCgroup(t)
	if err != nil {
		rig.Missing(t, "failed to create a cgroup", err)
	}
	return c
}

func newCgroup(t testing.TB) (*Cgroup, error) {
	root, err := cgroup2(t)
	if err != nil {
		return nil, err
	}
	return makeCgroup(t, filepath.Join(root, fmt.Sprintf("fingerpost-test-%d-%d", os.Getpid(), cgroups.Add(1))))
}

// Below creates a child cgroup.
func (c *Cgroup) Below(t testing.TB, name string) *Cgroup {
	t.Helper()
	below, err := makeCgroup(t, filepath.Join(c.Dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return below
}

// CgroupDriver is a kubelet's cgroup driver.
type CgroupDriver string

// The cgroup drivers.
const (
	Systemd  CgroupDriver = "systemd"
	Cgroupfs CgroupDriver = "cgroupfs"
)

// PodCgroup creates the cgroup hierarchy of a burstable pod under podsDir and returns the container's cgroup.
func PodCgroup(t testing.TB, podsDir string, driver CgroupDriver, uid string) *Cgroup {
	t.Helper()
	class, pod, container := "burstable", "pod"+uid, "0123abcd"
	if driver == Systemd {
		class, container = "kubepods-burstable.slice", "cri-containerd-0123abcd.scope"
		pod = "kubepods-burstable-pod" + strings.ReplaceAll(uid, "-", "_") + ".slice"
	}
	parent := &Cgroup{Dir: filepath.Join(podsDir, class)}
	if _, err := os.Stat(parent.Dir); err != nil {
		(&Cgroup{Dir: podsDir}).Below(t, class)
	}
	return parent.Below(t, pod).Below(t, container)
}

func makeCgroup(t testing.TB, dir string) (*Cgroup, error) {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return nil, err
	}
	t.Cleanup(func() {
		// The kernel may still count a process that has just exited.
		rig.Eventually(t, 10*time.Second, func() error {
			if err := os.Remove(dir); !errors.Is(err, os.ErrNotExist) {
				return err
			}
			return nil
		})
	})
	fd, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { fd.Close() })
	return &Cgroup{Dir: dir, fd: fd}, nil
}

// Hold makes a command start in the cgroup.
func (c *Cgroup) Hold(attr *syscall.SysProcAttr) {
	attr.UseCgroupFD, attr.CgroupFD = true, int(c.fd.Fd())
}

// cgroup2 returns the mount point of cgroup2. It mounts the file system if the machine has no mount.
func cgroup2(t testing.TB) (string, error) {
	mounts, err := cgroupfs.Mounts()
	if err != nil {
		return "", err
	}
	for _, m := range mounts {
		if m.IsV2 {
			return m.Point, nil
		}
	}
	dir, err := os.MkdirTemp("", "cgroup2-")
	if err != nil {
		return "", err
	}
	if err := unix.Mount("none", dir, "cgroup2", 0, ""); err != nil {
		_ = os.Remove(dir)
		return "", fmt.Errorf("failed to mount cgroup2: %w", err)
	}
	t.Cleanup(func() {
		if err := errors.Join(unix.Unmount(dir, 0), os.Remove(dir)); err != nil {
			t.Error(err)
		}
	})
	return dir, nil
}
