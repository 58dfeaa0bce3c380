// Package testcgroup divides the CPU time between the processes of tests, as a kubelet does between pods. It uses
// cgroups, because niceness has no effect across cgroups or sessions.
//
// All groups are children of the root of the CPU controller's hierarchy, in cgroup v1 or v2. A process that may not
// create them gets groups that have no effect, so that the first test tier needs no privileges.
package testcgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Priority is the weight of a group, in CPUs that a pod would request.
type Priority int

const (
	// Idle is for processes that may use only the CPU time that no other process wants.
	Idle Priority = 0
	// Application is for a test process, with its servers, clients and API servers.
	Application Priority = 1
	// DataPlane is for one agent or sidecar. On a node, a sidecar has three times the weight of its application.
	DataPlane Priority = 3
)

const (
	// groupPrefix is followed by the process ID of the group's creator.
	groupPrefix = "fingerpost-cpu-"
	// nodePrefix begins the name of each top-level cgroup v2 that a test creates for eBPF programs.
	nodePrefix = "fingerpost-test-"
)

// Group is a cgroup with a CPU weight. The zero value has no effect. Its methods are safe for concurrent use.
type Group struct {
	hierarchy hierarchy
	priority  Priority
	dir       string // empty if the group has no effect
}

// New creates a group. The caller must call [Group.Remove].
func New(priority Priority) (*Group, error) {
	h, err := findHierarchy()
	if err != nil {
		return nil, err
	}
	return h.newGroup(priority)
}

func (h hierarchy) newGroup(priority Priority) (*Group, error) {
	if !h.isUsable() {
		return &Group{}, nil
	}
	if h.isV2 {
		if err := EnableController(h.root, "cpu"); err != nil {
			return nil, err
		}
	}
	dir, err := os.MkdirTemp(h.root, fmt.Sprint(groupPrefix, os.Getpid(), "-"))
	if err != nil {
		return nil, err
	}
	// Processes of other users read the limits of their cgroup.
	if err := errors.Join(os.Chmod(dir, 0o755), h.setPriority(dir, priority)); err != nil {
		return nil, errors.Join(err, os.Remove(dir))
	}
	return &Group{hierarchy: h, priority: priority, dir: dir}, nil
}

// Add moves a child process into the group, unless it has exited.
//
// In cgroup v2, the same membership also selects the eBPF programs of a process. A process in the cgroup of a test's
// node therefore stays there, and that node as a whole gets the priority.
func (g *Group) Add(pid int) error {
	if g.dir == "" {
		return nil
	}
	err := g.add(pid)
	if _, gone := os.Stat(fmt.Sprint("/proc/", pid)); gone != nil || errors.Is(err, unix.ESRCH) {
		return nil
	}
	return err
}

func (g *Group) add(pid int) error {
	if g.hierarchy.isV2 {
		path, err := PathOf(pid)
		if err != nil {
			return err
		}
		top, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
		if strings.HasPrefix(top, nodePrefix) {
			return g.hierarchy.setPriority(filepath.Join(g.hierarchy.root, top), g.priority)
		}
	}
	return write(g.dir, "cgroup.procs", pid)
}

// Wrap returns a command line that runs a command in the group. Unlike [Group.Add], it also covers the children that the
// command starts immediately. The command keeps the process ID.
func (g *Group) Wrap(command ...string) []string {
	if g.dir == "" {
		return command
	}
	return append([]string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, g.dir}, command...)
}

// Remove removes the group. It fails if the group still has processes after ten seconds.
func (g *Group) Remove() error {
	if g.dir == "" {
		return nil
	}
	// The kernel may still count a process that has just exited.
	deadline := time.Now().Add(10 * time.Second)
	for {
		err := os.Remove(g.dir)
		if !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// RemoveAbandoned removes the empty groups of processes that were killed before they could.
func RemoveAbandoned() error {
	h, err := findHierarchy()
	if err != nil || !h.isUsable() {
		return err
	}
	entries, err := os.ReadDir(h.root)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		suffix, isGroup := strings.CutPrefix(entry.Name(), groupPrefix)
		creator, _, _ := strings.Cut(suffix, "-")
		pid, err := strconv.Atoi(creator)
		if !isGroup || err != nil || !errors.Is(unix.Kill(pid, 0), unix.ESRCH) {
			continue
		}
		err = os.Remove(filepath.Join(h.root, entry.Name()))
		if err != nil && !errors.Is(err, unix.EBUSY) && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
