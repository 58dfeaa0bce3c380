package rig

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// OwnCgroup returns the directory of this process's cgroup below root, the mount point of cgroup v2. A test that enters
// another cgroup can return to it.
func OwnCgroup(t testing.TB, root string) string {
	t.Helper()
	vacateNamespaceRoot(t, root)
	memberships, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		t.Fatal(err)
	}
	_, path, _ := strings.Cut(string(memberships), "0::")
	return filepath.Join(root, strings.TrimSpace(path))
}

// EnableController enables a controller for the children of root, the mount point of cgroup v2.
func EnableController(t testing.TB, root, controller string) error {
	t.Helper()
	vacateNamespaceRoot(t, root)
	return os.WriteFile(filepath.Join(root, "cgroup.subtree_control"), []byte("+"+controller), 0)
}

// vacateNamespaceRoot moves the processes of a container to the child "init", as systemd does. The root of a cgroup
// namespace is an ordinary cgroup, which cannot have both processes and controllers for its children. They stay there,
// because other tests may need the controllers.
func vacateNamespaceRoot(t testing.TB, root string) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(root, "cgroup.type")); err != nil {
		return // only the machine's root lacks that file
	}
	leaf := filepath.Join(root, "init")
	if err := os.Mkdir(leaf, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		t.Fatal(err)
	}
	Eventually(t, 10*time.Second, func() error {
		if moved := moveProcesses(root, leaf); moved > 0 { // they may have forked
			return fmt.Errorf("%s still has %d processes", root, moved)
		}
		return nil
	})
}

// moveProcesses moves all processes of a cgroup, and returns how many it found.
func moveProcesses(from, to string) int {
	text, _ := os.ReadFile(filepath.Join(from, "cgroup.procs"))
	pids := strings.Fields(string(text))
	for _, pid := range pids {
		_ = os.WriteFile(filepath.Join(to, "cgroup.procs"), []byte(pid), 0) // it may have exited
	}
	return len(pids)
}
