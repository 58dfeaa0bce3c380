//go:build integration

package nodes_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// hosts is a set of nodes connected to one switch. Each has its own network, kubelet and agent.
type hosts struct {
	t      *testing.T
	here   *harness.Network
	pods   *testbed.Manifest // of all agents
	byName map[string]*host
}

type host struct {
	name, link string
	network    *harness.Network
	args       []string // of the agent
	kubelet    *harness.Child
	agent      *testbed.Agent
}

const (
	switchName      = "switch"
	otherSwitchName = "switch2"
)

// startHosts starts the nodes n1, n2 and so on. program returns the agent binary for a node.
func startHosts(t *testing.T, n int, program func(node string) string) *hosts {
	t.Helper()
	c := &hosts{t: t, here: harness.ThisNetwork(t), byName: map[string]*host{}}
	for i, name := range []string{switchName, otherSwitchName} {
		c.here.Bridge(t, name, fmt.Sprintf("10.77.0.%d/24", 253+i))
		c.removeAtEnd(name)
	}
	w, certificates := testbed.NewManifest(t), t.TempDir()
	c.pods = w
	address := func(i int) string { return fmt.Sprintf("10.77.0.%d", i) }
	var names []string
	for i := 1; i <= n; i++ {
		p := testbed.NewPod(fmt.Sprintf("fingerpost-1-%d", i), address(i), 9642)
		p.Namespace, p.Spec.NodeName, p.Spec.HostNetwork = "fingerpost-system", fmt.Sprint("n", i), true
		p.Annotations = map[string]string{kube.PeerAnnotation: kube.FormatPeer(9642, "")}
		w.Add(p)
		names = append(names, p.Spec.NodeName)
	}
	w.Write()
	if err := harness.WritePeerCertificates(certificates, names...); err != nil {
		t.Fatal(err)
	}
	for i := 1; i <= n; i++ {
		h := &host{name: fmt.Sprint("n", i), link: fmt.Sprint("port", i), network: harness.NewNetwork(t)}
		c.here.Plug(t, switchName, h.link, h.network, address(i))
		c.removeAtEnd(h.link)
		link, err := h.network.LinkByName("eth0")
		if err == nil {
			err = h.network.RouteReplace(&netlink.Route{
				LinkIndex: link.Attrs().Index, Scope: netlink.SCOPE_LINK, Dst: &net.IPNet{IP: net.IPv4(10, 77, 0, 0), Mask: net.CIDRMask(24, 32)},
			})
		}
		if err != nil {
			t.Fatal(err)
		}
		h.kubelet = harness.NewChild(t, kubeletEnv+"=:10250")
		if err := h.network.Start(h.kubelet.Cmd); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(h.kubelet.End)
		if got := h.kubelet.Answer(); got != "ready" {
			t.Fatalf("the kubelet of %s says %q", h.name, got)
		}
		h.args = []string{
			"--source", w.Source(), "--node-name", h.name, "--peer-address", ":9642", "--peer-cert-dir", filepath.Join(certificates, h.name), "--log-level", "debug",
		}
		h.agent = h.startAgent(t, program(h.name))
		c.byName[h.name] = h
	}
	for _, h := range c.byName {
		h.agent.WaitReady()
	}
	return c
}

// removeAtEnd removes a link at the end of the test.
func (c *hosts) removeAtEnd(name string) {
	c.t.Cleanup(func() {
		link, err := c.here.LinkByName(name)
		if err == nil {
			err = c.here.LinkDel(link)
		}
		if err != nil {
			c.t.Error(err)
		}
	})
}

// startAgent starts an agent on the node, with its own sockets.
func (h *host) startAgent(t *testing.T, program string) *testbed.Agent {
	t.Helper()
	site := testbed.NewNode(t)
	site.Network = h.network
	return site.StartAgentCommand(t, exec.Command(program, site.AgentArgs(h.args...)...))
}

func ofThisRelease(string) string { return testbed.Program }

// unplug drops all packets to and from a node. plug reconnects it.
func (c *hosts) unplug(node string) { c.changeLink(node, c.here.LinkSetDown) }
func (c *hosts) plug(node string)   { c.changeLink(node, c.here.LinkSetUp) }

// connect connects a node to a switch.
func (c *hosts) connect(node, to string) {
	c.changeLink(node, func(l netlink.Link) error {
		s, err := c.here.LinkByName(to)
		if err != nil {
			return err
		}
		return c.here.LinkSetMaster(l, s)
	})
}

func (c *hosts) changeLink(node string, change func(netlink.Link) error) {
	c.t.Helper()
	l, err := c.here.LinkByName(c.byName[node].link)
	if err == nil {
		err = change(l)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// state returns the nodes component of an agent's status.
func (h *host) state() (string, error) {
	code, body, err := h.agent.Get("/status")
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("status %d: %s", code, body)
	}
	var s agent.Status
	if err == nil {
		err = json.Unmarshal([]byte(body), &s)
	}
	return s.Parts["nodes"], err
}

// wait waits until the nodes component has the wanted state on all agents, apart from those in except.
func (c *hosts) wait(want string, except ...string) {
	c.t.Helper()
	begun := time.Now()
	rig.Eventually(c.t, testbed.Timeout, func() error {
		for name, h := range c.byName {
			if slices.Contains(except, name) {
				continue
			}
			if got, err := h.state(); err != nil || got != want {
				return fmt.Errorf("the agent of %s says %q, %v; want %q", name, got, err, want)
			}
		}
		return nil
	})
	c.t.Logf("the agents report %q after %v", want, time.Since(begun).Round(time.Millisecond))
}

// noticed returns the log text for a node that is reachable although its agent sends no heartbeats.
func noticed(node string) string { return `but its node is reachable" node=` + node + "\n" }

// waitNoticed waits until two observers have found that a node is reachable although its agent sends no heartbeats.
func (c *hosts) waitNoticed(node string) {
	c.t.Helper()
	rig.Eventually(c.t, testbed.Timeout, func() error {
		n := 0
		for _, h := range c.byName {
			if strings.Contains(h.agent.Log.String(), noticed(node)) {
				n++
			}
		}
		if n < 2 {
			return fmt.Errorf("%d agents have noticed that the agent of %s sends no heartbeats", n, node)
		}
		return nil
	})
}

// checkNoneLost checks that no agent has marked a node as unreachable so far.
func (c *hosts) checkNoneLost() {
	c.t.Helper()
	for name, h := range c.byName {
		if strings.Contains(h.agent.Log.String(), "node is unreachable") {
			c.t.Errorf("the agent of %s has held a node for lost", name)
		}
	}
}
