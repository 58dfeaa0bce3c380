//go:build linux

package priority

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
)

const uid = "0a1b2c3d-1111-2222-3333-444455556666"

func id(n int) string { return fmt.Sprintf("%064x", n) }

// node runs a controller with a fake API server.
type node struct {
	*Controller
	t      *testing.T
	health health.Registry

	mu       sync.Mutex
	pods     map[string]*corev1.Pod // by UID
	request  string                 // of every sidecar
	runtime  *string
	readErr  error
	reads    int
	warnings []string
	isLate   bool
	probes   int
}

func startNode(t *testing.T, open func() (*hierarchy, error)) *node {
	n := &node{t: t, pods: map[string]*corev1.Pod{}, request: "100m"}
	n.Controller = New(Options{
		Read: func(_ context.Context, pod *nodecache.Pod) (*corev1.Pod, error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.reads++
			return n.pods[pod.UID], n.readErr
		},
		Current: func(pod *nodecache.Pod) *nodecache.Pod {
			n.mu.Lock()
			defer n.mu.Unlock()
			if n.pods[pod.UID] == nil {
				return nil
			}
			return pod
		},
		Warn: func(_ *nodecache.Pod, p diagnosis.Problem) {
			n.locked(func() { n.warnings = append(n.warnings, p.Detail) })
		},
		Health: &n.health,
		Logger: slog.New(slog.DiscardHandler),
	})
	n.open = open
	n.respondsLate = func(context.Context, netip.AddrPort) bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.probes++
		return n.isLate
	}
	var running sync.WaitGroup
	running.Go(func() { n.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return n
}

func (n *node) locked(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

// setStatus makes the API server report a running container.
func (n *node) setStatus(uid, name, containerID string) {
	n.locked(func() {
		n.pods[uid] = &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{UID: types.UID(uid)},
			Spec: corev1.PodSpec{RuntimeClassName: n.runtime, InitContainers: []corev1.Container{{
				Name:      name,
				Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(n.request)}},
			}}},
			Status: corev1.PodStatus{InitContainerStatuses: []corev1.ContainerStatus{{
				Name: name, ContainerID: "containerd://" + containerID,
				State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
			}}},
		}
	})
}

func (n *node) join(uid string) {
	n.Add(&nodecache.Pod{UID: uid, Name: "web", Common: &nodecache.Common{Namespace: "shop"}})
}

func (n *node) startSidecar(uid, containerID string) {
	n.setStatus(uid, wellknown.SidecarContainer, containerID)
	n.join(uid)
}

func (n *node) checkState(reason health.Reason, text string) {
	n.t.Helper()
	if s := n.health.Get(health.Priority); s.Reason != reason || !strings.Contains(s.Message, text) {
		n.t.Errorf("state %+v, want reason %q and %q", s, reason, text)
	}
}

func (n *node) checkReads(least, most int) {
	n.t.Helper()
	n.locked(func() {
		if n.reads < least || n.reads > most {
			n.t.Errorf("%d reads, want %d to %d", n.reads, least, most)
		}
	})
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// tree imitates a cgroup file system with plain files. TestKernel covers the real one.
type tree struct {
	t    *testing.T
	root string
	file string
}

func newTree(t *testing.T, file string) tree {
	r := tree{t, t.TempDir(), file}
	r.set("kubepods", 100)
	r.set("kubepods.slice", 100)
	return r
}

func (r tree) open() (*hierarchy, error) {
	return newHierarchy([]cgroupfs.Mount{{Point: r.root, IsV2: r.file == "cpu.weight", HasCPU: r.file == "cpu.shares"}})
}

func (r tree) write(dir, file, text string) {
	r.t.Helper()
	dir = filepath.Join(r.root, dir)
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644)); err != nil {
		r.t.Fatal(err)
	}
}

func (r tree) set(dir string, weight int) { r.write(dir, r.file, fmt.Sprintln(weight)) }

func (r tree) remove(dir string) {
	if err := os.RemoveAll(filepath.Join(r.root, dir)); err != nil {
		r.t.Fatal(err)
	}
}

func (r tree) check(dir string, want int) {
	r.t.Helper()
	text, err := os.ReadFile(filepath.Join(r.root, dir, r.file))
	if got := strings.TrimSpace(string(text)); got != fmt.Sprint(want) {
		r.t.Errorf("%s has the weight %s (%v), want %d", dir, got, err, want)
	}
}

const podDir = "kubepods/burstable/pod" + uid + "/"

func TestWeights(t *testing.T) {
	for name, c := range map[string]struct {
		file    string
		sidecar int
		others  []int
		want    int
	}{
		"cgroup v1":             {"cpu.shares", 102, []int{2, 1024}, 3072},
		"cgroup v2":             {"cpu.weight", 4, []int{1, 39}, 117},
		"several containers":    {"cpu.shares", 102, []int{2, 1024, 512, 2}, 4608},
		"a small application":   {"cpu.weight", 4, []int{1, 2}, 6},
		"no requests":           {"cpu.weight", 1, []int{1, 1}, 3},
		"the maximum of v1":     {"cpu.shares", 102, []int{2, 131072}, 262144},
		"the maximum of v2":     {"cpu.weight", 17, []int{1, 5000}, 10000},
		"no application so far": {"cpu.shares", 102, []int{2}, 102},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTree(t, c.file)
				r.set(podDir+id(0), c.sidecar)
				for i, weight := range c.others {
					r.set(podDir+id(i+1), weight)
				}
				n := startNode(t, r.open)
				n.startSidecar(uid, id(0))
				pass(time.Minute)
				r.check(podDir+id(0), c.want)
				for i, weight := range c.others {
					r.check(podDir+id(i+1), weight)
				}
				n.checkReads(1, 1)
				n.checkState("", "")
			})
		})
	}
}

func TestWeightNeverFallsBelowThatOfTheRequest(t *testing.T) {
	for name, c := range map[string]struct {
		file, request              string
		sidecar, application, want int
	}{
		"a large sidecar":               {"cpu.shares", "4", 4096, 1024, 4096},
		"the old conversion":            {"cpu.weight", "4", 157, 39, 157},
		"the new conversion":            {"cpu.weight", "4", 303, 100, 303},
		"raised by an earlier agent":    {"cpu.shares", "100m", 12288, 256, 768},
		"raised, with cgroup v2":        {"cpu.weight", "100m", 909, 35, 105},
		"raised, without a request now": {"cpu.weight", "100m", 909, 1, 17},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTree(t, c.file)
				r.set(podDir+id(0), c.sidecar)
				r.set(podDir+id(1), c.application)
				n := startNode(t, r.open)
				n.request = c.request
				n.startSidecar(uid, id(0))
				pass(time.Minute)
				r.check(podDir+id(0), c.want)
			})
		})
	}
}

func TestEmptyCgroupIsNoApplication(t *testing.T) {
	for file, texts := range map[string][2]string{
		"cgroup.events":          {"populated 1\nfrozen 0\n", "populated 0\nfrozen 0\n"},
		"cpuacct.usage":          {"1234\n", "0\n"},
		"cgroup.procs":           {"17\n", ""},
		"container/cgroup.procs": {"17\n", ""}, // crun
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newTree(t, "cpu.shares")
			for i, weight := range []int{102, 102, 1024} {
				r.set(podDir+"crio-"+id(i), weight)
				r.write(filepath.Join(podDir+"crio-"+id(i), filepath.Dir(file)), filepath.Base(file), texts[i/2])
			}
			startNode(t, r.open).startSidecar(uid, id(0))
			pass(2 * interval)
			r.check(podDir+"crio-"+id(0), 306)
		})
	}
}

func TestSandboxedSidecarIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newTree(t, "cpu.weight").open)
		n.runtime = new("gvisor")
		n.startSidecar(uid, id(0))
		pass(time.Hour)
		n.checkState("", "")
		n.checkReads(1, 1)
	})
}

func TestLayouts(t *testing.T) {
	slice := "-pod" + strings.ReplaceAll(uid, "-", "_") + ".slice/"
	for _, layout := range []string{
		"kubepods/pod" + uid + "/%s",
		"kubepods/besteffort/pod" + uid + "/crio-%s",
		"kubepods.slice/kubepods" + slice + "docker-%s.scope",
		"kubepods.slice/kubepods-burstable.slice/kubepods-burstable" + slice + "crio-%s.scope",
		"kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-burstable.slice/kubelet-kubepods-burstable" + slice +
			"cri-containerd-%s.scope",
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newTree(t, "cpu.weight")
			r.set("kubelet.slice/kubelet-kubepods.slice", 100)
			sidecar := fmt.Sprintf(layout, id(0))
			monitor := filepath.Dir(sidecar) + "/crio-conmon-" + id(0) + ".scope"
			r.set(sidecar, 4)
			r.set(monitor, 100)
			r.set(fmt.Sprintf(layout, id(1)), 39)
			startNode(t, r.open).startSidecar(uid, id(0))
			pass(2 * interval)
			r.check(sidecar, 117)
			r.check(monitor, 100)
		})
	}
}

func TestWeightFollowsThePod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTree(t, "cpu.shares")
		n := startNode(t, r.open)
		step := func(change func(), sidecar, want int) {
			t.Helper()
			change()
			pass(2 * interval)
			r.check(podDir+id(sidecar), want)
		}
		r.set(podDir+id(0), 102)
		n.startSidecar(uid, id(0))
		step(func() { r.set(podDir+id(1), 4096) }, 0, 12288) // an init container
		step(func() { r.remove(podDir + id(1)) }, 0, 102)
		step(func() { r.set(podDir+id(2), 512) }, 0, 1536)
		step(func() { r.set(podDir+id(0), 102) }, 0, 1536)  // systemd reloads
		step(func() { r.set(podDir+id(0), 2048) }, 0, 2048) // the sidecar is resized
		step(func() { r.set(podDir+id(2), 1024) }, 0, 3072)
		step(func() { r.set(podDir+id(2), 10) }, 0, 2048)

		// The sidecar restarts after a long backoff, and the kubelet reports that late.
		r.set(podDir+id(2), 512)
		r.remove(podDir + id(0))
		pass(20 * time.Minute)
		r.set(podDir+id(3), 102)
		step(func() { n.join(uid) }, 3, 102)
		step(func() { n.setStatus(uid, wellknown.SidecarContainer, id(3)) }, 3, 1536)
		n.checkState("", "")
		n.checkReads(3, 20)
	})
}

func TestOnlyAnAuthenticatedPodsOwnSidecarIsWritten(t *testing.T) {
	const otherUID = "ffffffff-1111-2222-3333-444455556666"
	const otherDir = "kubepods/burstable/pod" + otherUID + "/"
	for name, start := range map[string]func(*node){
		"no client":               func(n *node) { n.setStatus(uid, wellknown.SidecarContainer, id(0)) },
		"the pod's own Envoy":     func(n *node) { n.setStatus(uid, "envoy", id(0)); n.join(uid) },
		"another pod's container": func(n *node) { n.startSidecar(uid, id(2)) },
		"a path":                  func(n *node) { n.startSidecar(uid, "../pod"+otherUID+"/"+id(2)) },
		"no ID":                   func(n *node) { n.startSidecar(uid, "") },
		"a nested cgroup":         func(n *node) { n.startSidecar(uid, id(4)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nested := otherDir + id(3) + "/kubepods/pod" + uid + "/"
				weights := map[string]int{
					podDir: 1126, podDir + id(0): 102, podDir + id(1): 1024,
					otherDir + id(2): 102, otherDir + id(3): 1024, nested + id(4): 102, nested + id(5): 1024,
				}
				r := newTree(t, "cpu.shares")
				for dir, weight := range weights {
					r.set(dir, weight)
				}
				start(startNode(t, r.open))
				pass(time.Minute)
				for dir, weight := range weights {
					r.check(dir, weight)
				}
			})
		})
	}
}

func TestFailuresAreExplainedAndRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := tree{t, t.TempDir(), "cpu.weight"}
		n := startNode(t, r.open)
		n.locked(func() { n.readErr = errors.New("connection refused") })
		n.startSidecar(uid, id(0))
		pass(time.Second)
		n.checkState(health.Error, "no kubepods cgroup has the CPU controller")
		r.set("kubepods", 100)
		pass(retryInterval)
		n.checkState("", "") // a new sidecar's status may be late
		pass(statusDelay)
		n.checkState(health.Degraded, "1 sidecar, such as shop/web: failed to read the pod: connection refused")
		n.locked(func() { n.readErr = nil })
		pass(longestBackoff)
		n.checkState(health.Degraded, "no child for the sidecar")
		r.set(podDir+id(0), 4)
		r.set(podDir+id(1), 39)
		pass(longestBackoff + interval)
		n.checkState("", "")
		r.check(podDir+id(0), 117)
		n.checkReads(3, 15)
	})
}

func TestReconnectingPodsNeitherFloodTheAPIServerNorDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTree(t, "cpu.weight")
		r.set(podDir+id(0), 4)
		r.set(podDir+id(1), 39)
		n := startNode(t, r.open)
		const passes = 20
		for i := range passes {
			for pod := range 100 {
				n.startSidecar(fmt.Sprint(pod), id(9)) // has no cgroup
			}
			if i == 5 {
				n.startSidecar(uid, id(0))
			}
			pass(interval)
		}
		r.check(podDir+id(0), 117)
		n.checkReads(1, (passes+1)*readsPerPass)
	})
}

func TestStarvation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTree(t, "cpu.weight")
		r.set(podDir+id(0), 4)
		n := startNode(t, r.open)
		n.startSidecar(uid, id(0))
		var microseconds, periods int
		// load runs for two windows, with delays in percent.
		load := func(waiting, throttled int, isLate bool, want string) {
			t.Helper()
			n.locked(func() { n.isLate = isLate })
			for range 2 * window * interval / time.Second {
				microseconds += 10_000 * waiting
				periods += throttled / 10
				r.write(podDir+id(0), "cpu.pressure", fmt.Sprintf("some avg10=0.00 total=%d\nfull avg10=0.00 total=0\n", microseconds))
				r.write(podDir+id(0), "cpu.stat", fmt.Sprintf("nr_periods 9999\nnr_throttled %d\n", periods))
				pass(time.Second)
			}
			problems := n.Problems()
			if got := fmt.Sprint(problems); !strings.Contains(got, want) || (len(problems) == 0) != (want == "") {
				t.Errorf("waiting %d%%, throttled %d%%: %s, want %q", waiting, throttled, got, want)
			}
		}
		load(2, 0, true, "")
		n.locked(func() {
			if n.probes > 0 {
				t.Errorf("a sidecar that hardly waits was probed %d times", n.probes)
			}
		})
		load(80, 20, false, "")
		load(10, 0, true, "shop/web: the sidecar waits for a CPU")
		load(95, 0, true, "shop/web: the sidecar waits for a CPU")
		load(10, 0, false, "")
		load(50, 100, false, "CPU limit")
		n.locked(func() {
			if len(n.warnings) != 2 {
				t.Errorf("warnings: %q, want one for each episode", n.warnings)
			}
			delete(n.pods, uid)
		})
		load(95, 100, true, "")
	})
}

func TestOnlyASilentListenerIsLate(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := netip.MustParseAddrPort(listener.Addr().String())
	rig.Until(t, time.Minute, "a listener that does not respond is late", func() bool { return respondsLate(t.Context(), address) })
	listener.Close()
	if respondsLate(t.Context(), address) {
		t.Error("a closed port is late")
	}
}
