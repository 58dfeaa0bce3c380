//go:build linux && integration

package priority

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

const timeout = 2 * time.Minute

// kernelPod has the cgroups of a pod whose application requests one CPU.
type kernelPod struct{ pod, sidecar, app *rig.CPUGroup }

func newKernelPod(t *testing.T, driver harness.CgroupDriver) kernelPod {
	top, class, pod, container := "kubepods", "burstable", "pod"+uid, "%s"
	if driver == harness.Systemd {
		top, class, container = "kubepods.slice", "kubepods-burstable.slice", "cri-containerd-%s.scope"
		pod = "kubepods-burstable-pod" + strings.ReplaceAll(uid, "-", "_") + ".slice"
	}
	p := kernelPod{pod: rig.NewKubepods(t, harness.NewCgroup(t).Below(t, top).Dir).Child(class).Child(pod).Request(1100)}
	p.sidecar = p.pod.Child(fmt.Sprintf(container, id(0))).Request(100)
	p.app = p.pod.Child(fmt.Sprintf(container, id(1))).Request(1000)
	p.pod.Child(fmt.Sprintf(container, id(2))).Request(0) // the pause container
	return p
}

// sidecarShare returns the sidecar's share of the pod's CPU time while both containers are busy.
func (p kernelPod) sidecarShare(t *testing.T) float64 {
	defer p.sidecar.KeepBusy().Stop()
	defer p.app.KeepBusy().Stop()
	sidecarBefore := p.sidecar.CPUTime()
	podBefore := p.pod.CPUTime()
	rig.Until(t, timeout, "the pod has run", func() bool { return p.pod.CPUTime()-podBefore > 4*time.Second })
	return float64(p.sidecar.CPUTime()-sidecarBefore) / float64(p.pod.CPUTime()-podBefore)
}

// TestKernel uses this machine's cgroup version. The kernels of make test-kernels have only cgroup v2.
func TestKernel(t *testing.T) {
	for _, driver := range []harness.CgroupDriver{harness.Cgroupfs, harness.Systemd} {
		t.Run(string(driver), func(t *testing.T) {
			p := newKernelPod(t, driver)
			podWeight, appWeight := p.pod.Weight(), p.app.Weight()
			if share := p.sidecarShare(t); share > 0.25 {
				t.Errorf("without the controller, the sidecar gets %.2f of the pod's CPU time", share)
			}
			startNode(t, openHierarchy).startSidecar(uid, id(0))
			isRaised := func() bool { return p.sidecar.Weight() == 3*appWeight }
			rig.Until(t, timeout, "the weight is raised", isRaised)
			share := p.sidecarShare(t)
			t.Logf("the weight %d gives the sidecar %.2f of the pod's CPU time", p.sidecar.Weight(), share)
			if share < 0.5 || share > 0.8 {
				t.Errorf("the sidecar gets %.2f of the pod's CPU time, want about 0.75", share)
			}
			p.sidecar.Request(100)
			rig.Until(t, timeout, "the weight is restored", isRaised)
			if p.pod.Weight() != podWeight || p.app.Weight() != appWeight {
				t.Errorf("the pod has the weight %d and the application %d", p.pod.Weight(), p.app.Weight())
			}
		})
	}
}

func TestKernelWithTheEmptyCgroupOfCRIO(t *testing.T) {
	p := kernelPod{pod: rig.NewKubepods(t, harness.NewCgroup(t).Below(t, "kubepods").Dir).Child("burstable").Child("pod" + uid).Request(200)}
	p.sidecar = p.pod.Child("crio-" + id(0)).Request(100)
	p.app = p.pod.Child("crio-" + id(1)).Request(100)
	p.pod.Child("crio-" + id(2))
	p.sidecar.KeepBusy()
	p.app.KeepBusy()
	startNode(t, openHierarchy).startSidecar(uid, id(0))
	rig.Until(t, timeout, "the weight is raised", func() bool { return p.sidecar.Weight() > p.app.Weight() })
	share := 1 - p.sidecarShare(t)
	t.Logf("the application gets %.2f of the pod's CPU time", share)
	if share < 0.2 {
		t.Error("want at least a fifth")
	}
}

func TestKernelReportsDelays(t *testing.T) {
	p := newKernelPod(t, harness.Systemd)
	h, err := openHierarchy()
	if err != nil {
		t.Fatal(err)
	}
	c, err := h.locate(uid, id(0))
	if err != nil {
		t.Fatal(err)
	}
	if d := c.readDelays(); d != (delays{}) {
		t.Errorf("an empty cgroup has the delays %+v", d)
	}
	p.sidecar.KeepBusy()
	p.app.KeepBusy()
	rig.Until(t, timeout, "the sidecar has waited", func() bool { return c.readDelays().waiting > time.Second })
	if d := c.readDelays(); d.throttled != 0 {
		t.Errorf("without a limit, the sidecar was throttled for %v", d.throttled)
	}
	p.sidecar.Limit(10)
	rig.Until(t, timeout, "the sidecar was throttled", func() bool { return c.readDelays().throttled > time.Second })
	p.sidecar.Limit(0)
}

// mountEnv makes TestAgentContainer act as the agent, with a writable or a read-only mount.
const mountEnv = "PRIORITY_TEST_MOUNT"

// The agent's container has its own cgroup namespace, and no capability that overrides file permissions.
func TestAgentContainer(t *testing.T) {
	if mode := os.Getenv(mountEnv); mode != "" {
		actAsAgent(t, mode)
		return
	}
	p := newKernelPod(t, harness.Systemd)
	own := harness.NewCgroup(t)
	run := func(mode string) {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^TestAgentContainer$")
		cmd.Env = append(os.Environ(), mountEnv+"="+mode)
		cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS | unix.CLONE_NEWCGROUP}
		own.Hold(cmd.SysProcAttr)
		if output, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", mode, err, output)
		}
	}
	run("read-only")
	run("writable")
	if got, want := p.sidecar.Weight(), 3*p.app.Weight(); got != want {
		t.Errorf("the sidecar has the weight %d, want %d", got, want)
	}
}

func actAsAgent(t *testing.T, mode string) {
	if mode == "read-only" {
		mounts, _ := cgroupfs.Mounts()
		for _, m := range mounts {
			if err := unix.Mount("", m.Point, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, ""); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := openHierarchy(); err == nil || !strings.Contains(err.Error(), "read-only file system") {
			t.Fatalf("with a read-only mount: %v", err)
		}
		return
	}
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var none [2]unix.CapUserData
	runtime.LockOSThread() // capabilities belong to a thread
	if err := unix.Capset(&header, &none[0]); err != nil {
		t.Fatal(err)
	}
	h, err := openHierarchy()
	if err != nil {
		t.Fatal(err)
	}
	c, err := h.locate(uid, id(0))
	if err == nil {
		err = c.adjust()
	}
	if err != nil {
		t.Fatal(err)
	}
}

// containerEnv makes TestCPUGroupsInAContainer act as the container.
const containerEnv = "PRIORITY_TEST_CONTAINER"

// A development container has its own cgroup namespace, whose root has processes.
func TestCPUGroupsInAContainer(t *testing.T) {
	if os.Getenv(containerEnv) != "" {
		remountCgroups(t)
		if p := newKernelPod(t, harness.Systemd); p.sidecar.Weight() >= p.app.Weight() {
			t.Errorf("the sidecar has the weight %d, and the application %d", p.sidecar.Weight(), p.app.Weight())
		}
		return
	}
	root := harness.NewCgroup(t).Below(t, "containers")
	container := root.Below(t, "dev")
	rig.NewKubepods(t, root.Dir).Child("dev") // delegates the controller
	t.Cleanup(func() {
		_ = os.Remove(filepath.Join(container.Dir, "init"))
		_ = os.WriteFile(filepath.Join(container.Dir, "cgroup.subtree_control"), []byte("-cpu"), 0) // with cgroup v2
	})
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^"+t.Name()+"$")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS | unix.CLONE_NEWCGROUP}
	container.Hold(cmd.SysProcAttr)
	cmd.Env = append(os.Environ(), containerEnv+"=1")
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
}

// remountCgroups makes the root of this process's cgroup namespace the root of the cgroup v2 mount.
func remountCgroups(t *testing.T) {
	mounts, _ := cgroupfs.Mounts()
	for _, m := range mounts {
		if !m.IsV2 {
			continue
		}
		if err := errors.Join(unix.Unmount(m.Point, unix.MNT_DETACH), unix.Mount("none", m.Point, "cgroup2", 0, "")); err != nil {
			t.Fatal(err)
		}
	}
}
