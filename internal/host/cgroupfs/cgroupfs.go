// Package cgroupfs finds the kubelet's cgroups in the mounted cgroup file systems.
package cgroupfs

import (
	"bufio"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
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
	f, err := os.Open("/proc/thread-self/mountinfo")
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return parseMounts(f)
}

// unescape reverses the octal escapes in a mount point.
var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// parseMounts reads the format of mountinfo (proc(5)):
//
//	36 35 0:29 / /sys/fs/cgroup/cpu rw,relatime shared:9 - cgroup cgroup rw,cpu,cpuacct
func parseMounts(r io.Reader) ([]Mount, error) {
	var mounts []Mount
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		before, after, _ := strings.Cut(lines.Text(), " - ")
		mount := strings.Fields(before)
		fs := strings.Fields(after)
		if len(mount) < 5 || len(fs) < 3 {
			continue
		}
		point := unescape.Replace(mount[4])
		switch fs[0] {
		case "cgroup2":
			mounts = append(mounts, Mount{Point: point, IsV2: true})
		case "cgroup":
			mounts = append(mounts, Mount{Point: point, HasCPU: slices.Contains(strings.Split(fs[2], ","), "cpu")})
		}
	}
	return mounts, lines.Err()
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
