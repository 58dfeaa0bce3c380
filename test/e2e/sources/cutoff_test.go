//go:build integration

package sources_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// While a node is partitioned, nothing from the API server arrives and no connection closes. The agent must detect
// that, and catch up soon after the network recovers.
func TestAgentIsCurrentSoonAfterItsNodeWasCutOff(t *testing.T) {
	const hostIP, nodeIP = "10.77.9.1", "10.77.9.2"
	c, s, host := testbed.NewCluster(t), testbed.NewNode(t), harness.ThisNetwork(t)
	s.Network = harness.NewNetwork(t)
	host.Claim(t, hostIP)
	host.Wire(t, "cutoff0", s.Network, nodeIP)
	s.Network.Default(t, hostIP)

	kubeconfig, _ := testbed.RelayKubeconfig(t, c.AgentKubeconfig(), hostIP)
	a := s.StartAgent(t, "--source", "kube", "--kubeconfig", kubeconfig).WaitReady()
	waitPods := func(want ...string) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			var got []string
			for _, o := range a.Owners() {
				if o.Namespace == c.NS {
					got = append(got, o.Pods...)
				}
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				return fmt.Errorf("the agent has the pods %q, want %q; %+v", got, want, a.Status().Source)
			}
			return nil
		})
	}
	first := c.Create(testbed.NewPod("cart-1-a", "", 50051), "192.0.2.1")
	waitPods(c.NS + "/cart-1-a")

	// Frames with the hardware address of another host are dropped.
	other := net.HardwareAddr{0x02, 0, 0, 0, 0, 0x99}
	links := []struct {
		network   *harness.Network
		name      string
		neighbour string
	}{{host, "cutoff0", nodeIP}, {s.Network, "eth0", hostIP}}
	set := func(state int, change func(*harness.Network, *netlink.Neigh) error) {
		t.Helper()
		for _, l := range links {
			link, err := l.network.LinkByName(l.name)
			if err == nil {
				err = change(l.network, &netlink.Neigh{LinkIndex: link.Attrs().Index, State: state, IP: netip.MustParseAddr(l.neighbour).AsSlice(), HardwareAddr: other})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	set(netlink.NUD_PERMANENT, func(n *harness.Network, neighbour *netlink.Neigh) error { return n.NeighSet(neighbour) })
	c.Remove(t, first)
	c.Create(testbed.NewPod("cart-1-b", "", 50051), "192.0.2.2")
	rig.Eventually(t, testbed.Timeout, func() error {
		if a.Status().Source.Error == "" {
			return errors.New("the agent has not noticed that its node is cut off")
		}
		return nil
	})
	if got := len(a.Owners()); got == 0 {
		t.Error("an agent that is cut off forgets its pods")
	}
	set(netlink.NUD_PERMANENT, func(n *harness.Network, neighbour *netlink.Neigh) error { return n.NeighDel(neighbour) })
	began := time.Now()
	waitPods(c.NS + "/cart-1-b")
	t.Logf("current %v after the network works again", time.Since(began))
}
