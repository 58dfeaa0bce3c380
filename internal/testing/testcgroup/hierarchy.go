package testcgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
)

// hierarchy is the mounted cgroup hierarchy that has the CPU controller. The zero value means that there is none.
type hierarchy struct {
	root string
	isV2 bool
}

func findHierarchy() (hierarchy, error) {
	mounts, err := cgroupfs.Mounts()
	if err != nil {
		return hierarchy{}, err
	}
	for _, m := range mounts {
		controllers, _ := os.ReadFile(filepath.Join(m.Point, "cgroup.controllers")) // only cgroup v2 has this file
		if m.HasCPU || slices.Contains(strings.Fields(string(controllers)), "cpu") {
			return hierarchy{root: m.Point, isV2: m.IsV2}, nil
		}
	}
	return hierarchy{}, nil
}

// isUsable reports whether this process may create groups.
func (h hierarchy) isUsable() bool { return h.root != "" && unix.Access(h.root, unix.W_OK) == nil }

// setPriority sets the weight of a cgroup. [Application] is the kernel's default.
func (h hierarchy) setPriority(dir string, priority Priority) error {
	switch {
	case priority == Idle:
		return write(dir, "cpu.idle", 1)
	case h.isV2:
		return write(dir, "cpu.weight", 100*priority)
	default:
		return write(dir, "cpu.shares", 1024*priority)
	}
}

// PathOf returns the path of a process's cgroup v2, relative to the mount point.
func PathOf(pid int) (string, error) {
	memberships, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	_, path, _ := strings.Cut("\n"+string(memberships), "\n0::")
	return strings.TrimSpace(path), err
}

// EnableController enables a controller for the children of root, the mount point of cgroup v2.
func EnableController(root, controller string) error {
	if err := VacateNamespaceRoot(root); err != nil {
		return err
	}
	return write(root, "cgroup.subtree_control", "+"+controller)
}

// VacateNamespaceRoot moves the processes of a container to the child "init", as systemd does. The root of a cgroup
// namespace is an ordinary cgroup, which cannot have both processes and controllers for its children. They stay there,
// because other tests may need the controllers.
func VacateNamespaceRoot(root string) error {
	if _, err := os.Stat(filepath.Join(root, "cgroup.type")); err != nil {
		return nil // only the machine's root lacks that file
	}
	leaf := filepath.Join(root, "init")
	if err := os.Mkdir(leaf, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	for range 1000 { // the processes may fork, or be about to exit
		if MoveProcesses(root, leaf) == 0 {
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
	return fmt.Errorf("failed to move all processes out of cgroup %s", root)
}

// MoveProcesses moves all processes of a cgroup, and returns how many it found.
func MoveProcesses(from, to string) int {
	text, _ := os.ReadFile(filepath.Join(from, "cgroup.procs"))
	pids := strings.Fields(string(text))
	for _, pid := range pids {
		_ = write(to, "cgroup.procs", pid) // it may have exited
	}
	return len(pids)
}

func write(dir, file string, value any) error {
	return os.WriteFile(filepath.Join(dir, file), fmt.Append(nil, value), 0o644)
}
