//go:build integration

package differential_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// world is a node with an agent, two client pods, and the Services of several histories.
type world struct {
	t        *testing.T
	node     *testbed.RedirectNode
	stateDir string
	agent    *testbed.Agent
	injected *testbed.Caller // the pod with a sidecar
	plain    *testbed.Caller
	services []*service
	players  []*player
	mayEject atomic.Bool // the sidecar may have lost a connection or its lease
}

func newWorld(t *testing.T, histories []history) *world {
	w := &world{t: t, node: testbed.NewRedirectNode(t), stateDir: t.TempDir()}
	w.node.Network.Sysctl(t, "ipv6/ip_nonlocal_bind", "1")
	for _, addressRange := range []int{serviceRange, podRange} {
		w.node.Network.Local(t, fmt.Sprintf("10.%d.0.0/16", addressRange))
		w.node.Network.Local(t, fmt.Sprintf("fd%02x::/64", addressRange))
	}
	injected, object := w.addClientPod("injected-1-a", 1)
	w.injected = injected
	w.plain, _ = w.addClientPod("plain-1-a", 2)
	var declared []string
	for _, h := range histories {
		p := newPlayer(w, h)
		if w.players = append(w.players, p); h.options.has(upstreams) {
			declared = append(declared, p.primary.authority())
		}
	}
	if len(declared) > 0 {
		object.Annotations[annotations.Upstreams] = strings.Join(declared, ",")
	}
	w.writeObjects()
	syncKubeProxy(t, w.node.Network, w.services)
	return w
}

// addClientPod adds a dual-stack pod.
func (w *world) addClientPod(name string, n int) (*testbed.Caller, *corev1.Pod) {
	c := w.node.NewCaller(name, fmt.Sprintf("10.1.%d.2", n))
	object := w.node.Pods[len(w.node.Pods)-1]
	gateway, ip := net.ParseIP(fmt.Sprintf("fd01:%d::1", n)), net.ParseIP(fmt.Sprintf("fd01:%d::2", n))
	object.Status.PodIPs = append(object.Status.PodIPs, corev1.PodIP{IP: ip.String()})
	assign := func(network *harness.Network, device string, ip net.IP) {
		link, err := network.LinkByName(device)
		w.must(err)
		w.must(network.AddrAdd(link, &netlink.Addr{IPNet: &net.IPNet{IP: ip, Mask: net.CIDRMask(64, 128)}, Flags: unix.IFA_F_NODAD}))
	}
	assign(w.node.Network, "v"+name, gateway)
	assign(c.Network, "eth0", ip)
	w.must(c.Network.RouteAdd(&netlink.Route{Gw: gateway}))
	rig.Eventually(w.t, testbed.Timeout, func() error { // IPv6 needs a moment on a new link
		_, err := c.Network.Dial(w.t.Context(), "tcp", fmt.Sprintf("[fd%02x::ffff]:%d", serviceRange, servicePort))
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("an unused ClusterIP did not refuse a connection: %w", err)
		}
		return nil
	})
	return c, object
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) addService(s service) *service {
	s.index = len(w.services)
	w.services = append(w.services, &s)
	return &s
}

func (w *world) startRevision(s *service) {
	w.must(w.node.Network.Do(func() error { return s.startRevision(w.t.Context()) }))
}

func (w *world) writeObjects() {
	var items []any
	for _, p := range w.node.Pods {
		items = append(items, p)
	}
	for _, s := range w.services {
		items = append(items, s.objects(w.t)...)
	}
	text, err := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "List", "items": items})
	w.must(err)
	w.node.WriteText(string(text))
}

// publish shows the current Services to the agent and to kube-proxy.
func (w *world) publish(e event) {
	w.writeObjects()
	if !e.agentIsDown() {
		_, _, err := w.agent.Get("/status") // it reads the file first
		w.must(err)
	}
	syncKubeProxy(w.t, w.node.Network, w.services)
}

// apply makes an event happen.
func (w *world) apply(e event) {
	switch e {
	case nodeStarts:
		w.startAgent()
		w.injected.StartSidecar()
	case agentStops:
		w.agent.Stop()
	case agentIsKilled:
		w.agent.Kill()
		w.waitSidecarTime(w.t.Context(), leaseWindow)
	case agentHangs:
		w.agent.Pause()
		w.waitSidecarTime(w.t.Context(), leaseWindow)
	case agentRestarts:
		w.startAgent()
		rig.Eventually(w.t, testbed.Timeout, w.checkLease)
	case agentResumes:
		w.must(w.agent.Process.Process.Signal(syscall.SIGCONT))
		rig.Eventually(w.t, testbed.Timeout, w.checkLease)
	case sidecarStops:
		w.injected.Envoy.Stop()
	case sidecarIsKilled:
		w.must(syscall.Kill(w.injected.Envoy.Pid(), syscall.SIGKILL))
		rig.Eventually(w.t, testbed.Timeout, func() error {
			if syscall.Kill(w.injected.Envoy.Pid(), 0) == nil {
				return errors.New("the sidecar is still running")
			}
			return nil
		})
	case sidecarRestarts:
		w.injected.StartSidecar()
	case sidecarHangs:
		w.must(syscall.Kill(w.injected.Envoy.Pid(), syscall.SIGSTOP))
		time.Sleep(leaseWindow) // the lease and the connect timeout expire
		w.must(syscall.Kill(w.injected.Envoy.Pid(), syscall.SIGCONT))
	}
}

func (w *world) startAgent() {
	n := w.node
	w.agent = n.StartAgent(w.t, "--source", n.Source(), "--state-dir", w.stateDir, "--log-level", "warn",
		"--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir).WaitReady()
	n.WaitRedirecting(w.agent)
}

// waitSidecarTime waits until the sidecar and this process have both been able to run for d, or until ctx ends. On an
// overloaded machine, this clock slows down with them.
func (w *world) waitSidecarTime(ctx context.Context, d time.Duration) {
	const tick = 50 * time.Millisecond
	for ; d > 0 && ctx.Err() == nil; d -= tick {
		time.Sleep(tick)
		_, _ = w.injected.Envoy.Get("/ready")
	}
}
