// Package cgroup finds the cgroup that contains all pods on the node, where the agent attaches its socket-level eBPF
// programs. It also turns load and attach failures into one-line errors.
//
//	/sys/fs/cgroup              network plugin programs: Cilium, Calico
//	└── kubepods.slice          agent programs, which run first
//	    └── …                   pods
//
// Nothing is attached to the root cgroup: Cilium detaches every program there at startup, and fails to start if it
// cannot. A cgroup's programs run before its ancestors', so the agent sees the address that the application dialed
// before a load balancer rewrites it.
//
// The directory must be in the host's hierarchy. An agent that mounts cgroup2 in its own cgroup namespace would
// silently watch only itself (cilium/cilium#16259, #27900).
package cgroup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
)

// ErrNone indicates that no cgroup2 file system is visible to this process.
var ErrNone = errors.New("no cgroup2 file system is mounted; mount the host's /sys/fs/cgroup into the agent's container (hosts with only cgroup v1 have none)")

// Find returns the directory of the kubelet's parent cgroup for pods: kubepods, or kubepods.slice with the systemd
// driver. It is below the root or, as on kind nodes, below the kubelet's --cgroup-root.
func Find() (string, error) {
	mounts, err := cgroupfs.Mounts()
	if err != nil {
		return "", err
	}
	var points []string
	for _, m := range mounts {
		if m.IsV2 {
			points = append(points, m.Point)
		}
	}
	return findPods(points)
}

// findPods searches the mount points for the pods cgroup.
func findPods(points []string) (string, error) {
	var without []string
	for _, point := range points {
		var fs unix.Statfs_t
		if err := unix.Statfs(point, &fs); err != nil || fs.Type != unix.CGROUP2_SUPER_MAGIC {
			continue // another file system is mounted over it
		}
		for _, dir := range cgroupfs.PodsDirs(point) {
			if hasProcesses(dir) {
				return dir, nil
			}
		}
		without = append(without, point)
	}
	if len(without) == 0 {
		return "", ErrNone
	}
	return "", fmt.Errorf("no populated kubepods cgroup found in %s; mount the host's /sys/fs/cgroup into the agent's container (on cgroup v1 hosts, pods may not be in cgroup2)", strings.Join(without, ", "))
}

// hasProcesses reports whether the cgroup or any descendant contains a process.
func hasProcesses(dir string) bool {
	events, err := os.ReadFile(filepath.Join(dir, "cgroup.events"))
	return err == nil && strings.Contains(string(events), "populated 1")
}

// Attached returns an error unless the link is attached to dir. This detects a cgroup that was removed and recreated.
func Attached(l link.Link, dir string) error {
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	info, err := l.Info()
	if err != nil {
		return err
	}
	if cg := info.Cgroup(); cg == nil || cg.CgroupId != st.Ino {
		return fmt.Errorf("the program is no longer attached to cgroup %s (inode %d)", dir, st.Ino)
	}
	return nil
}

// Shared returns an error if an ancestor of dir has a program of the given attach type without BPF_F_ALLOW_MULTI. The
// kernel skips such a program for processes below dir while dir has its own programs of that type.
//
// The kernel rejects new attachments to dir for the same reason, but only Shared detects a program that was attached to
// an ancestor afterwards.
func Shared(dir string, kind ebpf.ProgramType, at ebpf.AttachType) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	p, err := newEmptyProgram(kind, at)
	if err != nil {
		return NotLoaded(err, "Linux 5.8")
	}
	defer p.Close()
	l, err := link.AttachRawLink(link.RawLinkOptions{Target: int(f.Fd()), Program: p, Attach: at})
	if err != nil {
		return NotAttached(err, dir)
	}
	return l.Close()
}

// newEmptyProgram loads a program that does nothing.
func newEmptyProgram(kind ebpf.ProgramType, at ebpf.AttachType) (*ebpf.Program, error) {
	return ebpf.NewProgram(&ebpf.ProgramSpec{
		Type: kind, AttachType: at, License: "Apache-2.0",
		Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 1), asm.Return()},
	})
}
