package rig

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/testcgroup"
)

// OwnCgroup returns the directory of this process's cgroup below root, the mount point of cgroup v2. A test that enters
// another cgroup can return to it.
func OwnCgroup(t testing.TB, root string) string {
	t.Helper()
	if err := testcgroup.VacateNamespaceRoot(root); err != nil {
		t.Fatal(err)
	}
	path, err := testcgroup.PathOf(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(root, path)
}

// newDataPlaneGroup returns the CPU cgroup for one agent or sidecar. Call it before the process starts, so that the
// process is stopped before the group is removed.
func newDataPlaneGroup(t testing.TB) *testcgroup.Group {
	t.Helper()
	if !testing.Testing() {
		return &testcgroup.Group{} // the benchmarks set their own weights
	}
	group, err := testcgroup.New(testcgroup.DataPlane)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := group.Remove(); err != nil {
			t.Error(err)
		}
	})
	return group
}
