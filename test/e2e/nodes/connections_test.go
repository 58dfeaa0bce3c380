//go:build integration

package nodes_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// run runs commands in the network of a node or a pod.
func run(t *testing.T, in *harness.Network, commands ...string) {
	t.Helper()
	for _, line := range commands {
		f := strings.Fields(line)
		if err := in.Do(func() error {
			out, err := exec.Command(f[0], f[1:]...).CombinedOutput()
			if err != nil {
				err = fmt.Errorf("%s: %w\n%s", line, err, out)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
}

// wirePod adds a pod that declares port 80, and connects all nodes to it.
func (c *hosts) wirePod(node, name, addr string) *harness.Network {
	c.t.Helper()
	p := testbed.NewPod(name, addr, 80)
	p.Spec.NodeName = node
	c.pods.Add(p)
	c.pods.Write()
	h, pod := c.byName[node], harness.NewNetwork(c.t)
	h.network.Wire(c.t, "pod0", pod, addr)
	h.network.Claim(c.t, "10.78.0.1")
	pod.Default(c.t, "10.78.0.1")
	if err := h.network.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) }); err != nil {
		c.t.Fatal(err)
	}
	for other, from := range c.byName {
		if other != node {
			run(c.t, from.network, "ip route add "+addr+" via 10.77.0."+strings.TrimPrefix(node, "n"))
		}
	}
	return pod
}

// addPod is like wirePod, and starts an echo server.
func (c *hosts) addPod(node, name, addr string) *harness.Network {
	c.t.Helper()
	pod := c.wirePod(node, name, addr)
	l := rig.Listen(c.t, pod, addr+":80")
	c.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			c.t.Cleanup(func() { conn.Close() })
			go func() { _, _ = io.Copy(conn, conn) }()
		}
	}()
	return pod
}

// dial connects to a pod, and checks that it responds.
func dial(t *testing.T, from *harness.Network, addr string) net.Conn {
	t.Helper()
	conn, err := from.Dial(testbed.WithTimeout(t), "tcp", addr+":80")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	checkAnswers(t, conn)
	return conn
}

func checkAnswers(t *testing.T, conn net.Conn) {
	t.Helper()
	_ = conn.SetDeadline(time.Now().Add(testbed.Timeout))
	_, err := conn.Write([]byte("x"))
	if err == nil {
		_, err = io.ReadFull(conn, make([]byte, 1))
	}
	if err != nil {
		t.Errorf("the connection to %s: %v", conn.RemoteAddr(), err)
	}
}

// Connections to pods on an unreachable node are reset, and no others are.
func TestConnectionsOfPodsToLostNodeAreReset(t *testing.T) {
	c := startHosts(t, 5, ofThisRelease)
	c.wait("on")
	n1 := c.byName["n1"]
	n1.agent.WaitPart("reset", "on")
	run(t, n1.network, "iptables -A FORWARD -m conntrack --ctstate INVALID -j DROP") // as kube-proxy does
	web := c.addPod("n1", "shop/web-1-a", "10.78.1.1")
	c.addPod("n2", "shop/cart-1-a", "10.78.2.1")
	c.addPod("n3", "shop/users-1-a", "10.78.3.1")
	toLost, toOther, ofHost := dial(t, web, "10.78.2.1"), dial(t, web, "10.78.3.1"), dial(t, n1.network, "10.78.2.1")

	c.unplug("n2")
	if _, err := toLost.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("a pod that waits for a pod of the lost node gets %v, want %v", err, syscall.ECONNRESET)
	}
	checkAnswers(t, toOther)
	rig.Eventually(t, testbed.Timeout, func() error {
		if n := n1.agent.Metric("fingerpost_reset_connections_total"); n != "1" {
			return fmt.Errorf("%s connections count as reset, want one", n)
		}
		return nil
	})
	c.plug("n2")
	c.wait("on")
	checkAnswers(t, ofHost)
}
