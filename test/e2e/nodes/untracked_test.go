//go:build integration

package nodes_test

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

const cartService, lostPod, livePod = "shop.Cart", "cart-1-a", "cart-1-b"

// caller is a pod with open streams.
type caller struct {
	*host
	t       *testing.T
	id      string
	pod     *harness.Network
	streams map[string]*demo.Stream // to lostPod
	stays   *demo.Stream            // to livePod, through the same ClusterIP
}

// startInstead starts an agent with the sockets of the node's stopped one.
func (h *host) startInstead(t *testing.T, program, cgroup string, resets bool) {
	t.Helper()
	site := h.agent.Node
	// The proxyless client runs in this process, so the agent would wait for its pod.
	flags := []string{"--redirect-cgroup", cgroup, "--identity=false", fmt.Sprint("--reset=", resets)}
	args := site.AgentArgs(slices.Concat(h.args, flags)...)
	h.agent = site.StartAgentCommand(t, exec.Command(program, args...)).WaitReady()
	h.agent.WaitPart("observe", "on")
	if resets {
		h.agent.WaitPart("reset", "on")
	}
}

// from dials from the pod without TCP keepalive, so that an idle connection sends nothing. Port 0 means any port.
func (c *caller) from(port int) grpc.DialOption {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{Port: port}, KeepAlive: -1}
	return grpc.WithContextDialer(func(ctx context.Context, addr string) (conn net.Conn, err error) {
		err = c.pod.Do(func() (err error) {
			conn, err = dialer.DialContext(ctx, "tcp", addr)
			return err
		})
		return conn, err
	})
}

func (c *caller) open(addr string, port int, pod string) *demo.Stream {
	c.t.Helper()
	return fixture.OpenStreamTo(c.t, testbed.Dial(c.t, "passthrough:///"+addr, c.from(port)), cartService, pod)
}

// ending is how and when a stream has ended.
type ending struct {
	name string
	err  error
	at   time.Time
}

func (c *caller) watchStreams() <-chan ending {
	ended := make(chan ending, len(c.streams))
	for name, s := range c.streams {
		go func() {
			err := s.RecvMsg(nil)
			ended <- ending{name, err, time.Now()}
		}()
	}
	return ended
}

// Both callers begin with agents of the latest release, and are upgraded. The control's new agent resets nothing.
func TestCallsThatPredateTheAgentFailWithoutConntrack(t *testing.T) {
	const throughSidecar = "through a sidecar"
	previous := harness.Release(t, tools.LatestRelease)
	cgroup := testbed.NewRedirectNode(t).PodsCgroup // of this process, and so of all sockets
	c := startHosts(t, 5, ofThisRelease)
	lost, live := c.wirePod("n2", lostPod, lowBackend), c.wirePod("n3", livePod, highBackend)
	testbed.ServeInNetwork(t, lost, lostPod, lowBackend+":80", cartService)
	testbed.ServeInNetwork(t, lost, lostPod, lowBackend+":81", cartService)
	testbed.ServeInNetwork(t, live, livePod, highBackend+":80", cartService)
	servers := c.pods.Pods[len(c.pods.Pods)-2:]
	objects := testbed.NewService("cart", 0, "grpc", servers...)
	objects[0].(*corev1.Service).Spec.ClusterIP = clusterIP
	c.pods.Objects = append(c.pods.Objects, objects...)

	newCaller := func(node, id, addr string, resets bool) *caller {
		p := &caller{host: c.byName[node], t: t, id: "prod/" + id, streams: map[string]*demo.Stream{}}
		p.pod = c.wirePod(node, id, addr)
		p.pod.Sysctl(t, "ipv4/ip_local_port_range", fmt.Sprint("32768 ", lowPort-1))
		p.translatePerPacket(t)
		p.agent.Stop()
		p.streams["to a pod IP, opened before the installation"] = p.open(lowBackend+":80", 0, lostPod)

		p.startInstead(t, previous, cgroup, true)
		site := p.agent.Node
		sidecar := site.StartSidecarIn(t, p.pod, "delta", p.id)
		p.streams[throughSidecar] = fixture.OpenStreamTo(t, sidecar.Conn, cartService, lostPod)
		proxyless := fixture.DialProxylessWith(t, site, p.id, cartService, p.from(0))
		p.streams["proxyless"] = fixture.OpenStreamTo(t, proxyless, cartService, lostPod)
		p.streams["to a ClusterIP"] = p.open(clusterIP+":80", lowPort, lostPod)
		p.stays = p.open(clusterIP+":80", highPort, livePod)
		used := p.open(lowBackend+":81", 0, lostPod)
		p.streams["to an undeclared port, used after the restart"] = used

		p.agent.Stop()
		p.streams["to a pod IP, opened without an agent"] = p.open(lowBackend+":80", 0, lostPod)

		p.startInstead(t, testbed.Program, cgroup, resets)
		fixture.CheckStreamStays(t, used, lostPod)
		p.streams["to a pod IP, opened after the restart"] = p.open(lowBackend+":80", 0, lostPod)
		p.streams["to a ClusterIP, opened after the restart"] = p.open(clusterIP+":80", lowPort+1, lostPod)
		if flows, err := p.network.ConntrackTableList(netlink.ConntrackTable, netlink.FAMILY_V4); err != nil || len(flows) > 0 {
			t.Fatalf("conntrack has %v, %v; want nothing", flows, err)
		}
		return p
	}
	control := newCaller("n4", "control-1-a", "10.78.4.1", false)
	upgraded := newCaller("n1", "web-1-a", "10.78.1.1", true)
	c.wait("on")
	ended, endedInControl := upgraded.watchStreams(), control.watchStreams()

	died := time.Now()
	c.unplug("n2")
	deadline := testbed.WithTimeout(t)
	next := func(from <-chan ending) ending {
		t.Helper()
		select {
		case e := <-from:
			want := codes.Unavailable
			if e.name == throughSidecar {
				want = codes.Internal // Envoy resets a stream whose response has begun
			}
			if status.Code(e.err) != want || e.at.Before(died) {
				t.Errorf("the call %s ended with %v, want %v after the node failure", e.name, e.err, want)
			}
			return e
		case <-deadline.Done():
			t.Fatal("a call to the unreachable node reached its deadline")
			return ending{}
		}
	}
	for range upgraded.streams {
		e := next(ended)
		t.Logf("%v: %s", e.at.Sub(died).Round(10*time.Millisecond), e.name)
	}
	fixture.CheckStreamStays(t, upgraded.stays, livePod)
	if len(endedInControl) > 0 {
		t.Errorf("the control's call %s ended, so the test does not show the agent's effect", (<-endedInControl).name)
	}
}
