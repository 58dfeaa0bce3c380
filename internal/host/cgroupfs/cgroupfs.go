// Package cgroupfs finds the kubelet's cgroups in the mounted cgroup file systems.
package cgroupfs

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/fingerpost/fingerpost/internal/host/mountinfo"
)

// Mount is a mounted cgroup hierarchy.
type Mount struct {
	Point string
	IsV2  bool
	// HasCPU is set for the cgroup v1 hierarchy of the CPU controller.
	HasCPU bool
}

// Mounts returns the cgroup mounts of this thread, which may have entered another mount namespace.
func Mounts() ([]Mount, error) {
	all, err := mountinfo.OfThread()
	if err != nil {
		return nil, err
	}
	return cgroupMounts(all), nil
}

func cgroupMounts(all []*procfs.MountInfo) []Mount {
	var mounts []Mount
	for _, m := range all {
		switch m.FSType {
		case "cgroup2":
			mounts = append(mounts, Mount{Point: m.MountPoint, IsV2: true})
		case "cgroup":
			_, hasCPU := m.SuperOptions["cpu"]
			mounts = append(mounts, Mount{Point: m.MountPoint, HasCPU: hasCPU})
		}
	}
	return mounts
}

// podsDepth is the maximum search depth below a mount point. With --cgroup-root=/a/b, the pods cgroup is /a/b/kubepods.
// Deeper matches belong to nodes that run as containers on this host.
const podsDepth = 3

// PodsDirs returns the kubelet's parent cgroups for pods below a mount point, the topmost first. A kubelet that used
// another cgroup driver can have left one behind.
func PodsDirs(point string) (found []string) {
	level := []string{point}
	for range podsDepth {
		var next []string
		for _, parent := range level {
			for _, dir := range Children(parent) {
				if isPodsName(filepath.Base(dir)) {
					found = append(found, dir)
				} else {
					next = append(next, dir)
				}
			}
		}
		level = next
	}
	return found
}

// isPodsName reports whether name is one that the kubelet uses for the pods cgroup. The systemd driver prefixes it with
// the names of the parent slices.
func isPodsName(name string) bool {
	return name == "kubepods" || name == "kubepods.slice" || strings.HasSuffix(name, "-kubepods.slice")
}

// Children returns the directories of a cgroup's children. A cgroup that was removed has none.
func Children(dir string) (children []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			children = append(children, filepath.Join(dir, e.Name()))
		}
	}
	return children
}
