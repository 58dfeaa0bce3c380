//go:build linux

package priority

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
)

// hierarchy has the kubelet's parent cgroups for pods. On a host with cgroup v1, the two lists differ.
type hierarchy struct {
	writable []string // those whose CPU weights the agent can set
	unified  []string // those in cgroup v2, which measures CPU pressure
}

// openHierarchy returns an error if the agent cannot set the CPU weight of any pod.
func openHierarchy() (*hierarchy, error) {
	mounts, err := cgroupfs.Mounts()
	if err != nil {
		return nil, err
	}
	return newHierarchy(mounts)
}

func newHierarchy(mounts []cgroupfs.Mount) (*hierarchy, error) {
	h := &hierarchy{}
	whyNot := errors.New("no kubepods cgroup has the CPU controller; mount the host's /sys/fs/cgroup into the agent's container")
	for _, m := range mounts {
		if !m.IsV2 && !m.HasCPU {
			continue
		}
		for _, dir := range cgroupfs.PodsDirs(m.Point) {
			if m.IsV2 {
				h.unified = append(h.unified, dir)
			}
			scale, hasCPU := scaleOf(dir)
			if !hasCPU {
				continue
			}
			if err := unix.Access(filepath.Join(dir, scale.file), unix.W_OK); err != nil {
				whyNot = fmt.Errorf("cannot write to cgroup %s: %w", dir, err)
				continue
			}
			h.writable = append(h.writable, dir)
		}
	}
	if len(h.writable) == 0 {
		return nil, whyNot
	}
	return h, nil
}

// locate returns the cgroups of a container.
func (h *hierarchy) locate(podUID, containerID string) (*container, error) {
	dir := findContainer(h.writable, podUID, containerID)
	if dir == "" {
		return nil, errors.New("the pod's cgroup has no child for the sidecar, as in a sandboxed runtime")
	}
	scale, hasCPU := scaleOf(dir)
	if !hasCPU {
		return nil, errors.New("the sidecar's cgroup lacks the CPU controller")
	}
	return &container{dir: dir, unifiedDir: findContainer(h.unified, podUID, containerID), scale: scale}, nil
}

// findContainer returns a container's cgroup, or "" if there is none. It looks only where the kubelet creates pod
// cgroups, because a container can choose the names below its own:
//
//	kubepods/[burstable/]pod<uid>/<id>
//	kubepods.slice/[kubepods-burstable.slice/]kubepods[-burstable]-pod<uid>.slice/cri-containerd-<id>.scope
func findContainer(podsDirs []string, podUID, containerID string) string {
	for _, podsDir := range podsDirs {
		for _, pod := range podCgroups(podsDir) {
			if !isCgroupOfPod(pod, podUID) {
				continue
			}
			for _, dir := range cgroupfs.Children(pod) {
				if id, isContainer := containerIDOf(dir); isContainer && id == containerID {
					return dir
				}
			}
		}
	}
	return ""
}

// podCgroups returns the cgroups of all pods. Those of Guaranteed pods have no parent for their QoS class.
func podCgroups(podsDir string) (pods []string) {
	for _, dir := range cgroupfs.Children(podsDir) {
		name := strings.TrimSuffix(dir, ".slice")
		isClass := strings.HasSuffix(name, "burstable") || strings.HasSuffix(name, "besteffort")
		if isClass {
			pods = append(pods, cgroupfs.Children(dir)...)
		} else {
			pods = append(pods, dir)
		}
	}
	return pods
}

func isCgroupOfPod(dir, uid string) bool {
	name := filepath.Base(dir)
	return name == "pod"+uid || strings.HasSuffix(name, "-pod"+strings.ReplaceAll(uid, "-", "_")+".slice")
}

// containerName matches a container's cgroup with any runtime and driver: <id>, crio-<id> or <runtime>-<id>.scope.
var containerName = regexp.MustCompile(`^([a-z-]+-)?([0-9a-f]{64})(?:\.scope)?$`)

// containerIDOf returns the ID of the container that has a cgroup. CRI-O's monitor processes are not containers.
func containerIDOf(dir string) (id string, isContainer bool) {
	m := containerName.FindStringSubmatch(filepath.Base(dir))
	if m == nil || m[1] == "crio-conmon-" {
		return "", false
	}
	return m[2], true
}
