//go:build integration

package identity_test

import (
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/bpf/identity"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	uidOfA   = "dddddddd-0000-4000-8000-00000000000a"
	uidOfB   = "dddddddd-0000-4000-8000-00000000000b"
	uidOfCNI = "dddddddd-0000-4000-8000-00000000000c"
)

// cgroupNode is a node whose authenticator reads the cgroups of sockets.
type cgroupNode struct {
	*node
	podsCgroup string
	driver     harness.CgroupDriver
}

func withBothDrivers(t *testing.T, test func(*testing.T, *cgroupNode)) {
	for _, driver := range []harness.CgroupDriver{harness.Systemd, harness.Cgroupfs} {
		t.Run(string(driver), func(t *testing.T) {
			n := &cgroupNode{newNode(t), harness.NewCgroup(t).Dir, driver}
			n.reopen()
			test(t, n)
		})
	}
}

// reopen replaces the authenticator, as a restart of the agent does.
func (n *cgroupNode) reopen() {
	a, err := harness.AsAgent(func() (*identity.Authenticator, error) {
		return identity.Open(identity.Options{Pods: n.pods, UseCgroups: true, PodsCgroup: n.podsCgroup})
	})
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(a.Close)
	if n.Authenticator = a; !strings.HasPrefix(a.Methods(), "cgroup, netns") || !a.Complete() {
		n.t.Fatalf("methods: %s", a.Methods())
	}
}

func (n *cgroupNode) container(uid string) *harness.Cgroup {
	return harness.PodCgroup(n.t, n.podsCgroup, n.driver, uid)
}

// unrouted returns a network namespace with the addresses, to which the host has no route.
func (n *cgroupNode) unrouted(addrs ...string) *harness.Network {
	network := harness.NewNetwork(n.t)
	for _, addr := range addrs {
		network.Claim(n.t, addr)
	}
	return network
}

// connect connects from a new process in a cgroup and a network namespace.
func (n *cgroupNode) connect(cgroup *harness.Cgroup, network *harness.Network) (*net.UnixConn, *child) {
	c := command(n.t, "client "+n.path)
	cgroup.Hold(c.SysProcAttr)
	c.run(func(cmd *exec.Cmd) error { return network.Start(cmd) }).do()
	return n.accept(), c
}

func TestPodIsFoundByItsCgroupWithoutARoute(t *testing.T) {
	withBothDrivers(t, func(t *testing.T, n *cgroupNode) {
		conn, process := n.connect(n.container(uidOfA), n.unrouted("10.20.0.2"))
		for _, want := range []string{"no known pod on this node", "does not have the IP address"} {
			if c := n.Authenticate(conn); !c.Pending || !strings.Contains(c.Reason, want) {
				t.Errorf("got %+v, want a pending caller with the reason %q", c, want)
			}
			n.pods.add("a", uidOfA, "10.20.0.99")
		}
		if c := n.Authenticate(conn); c.ProcessOf == nil || c.ProcessOf.Name != "a" {
			t.Errorf("a pod with an outdated address: %+v", c)
		}
		n.pods.add("a", uidOfA, "10.20.0.2")
		n.want(conn, "prod/a", identity.Cgroup, "")

		// Nothing is recorded at process start, so authentication works even after the process has exited.
		process.End()
		n.reopen()
		n.want(conn, "prod/a", identity.Cgroup, "")
	})
}

func TestCgroupTellsPodsWithOneAddressApart(t *testing.T) {
	withBothDrivers(t, func(t *testing.T, n *cgroupNode) {
		links++
		network := harness.NewNetwork(t)
		n.Wire(t, fmt.Sprint("veth", links), network, "10.21.0.2")
		n.pods.add("deleted", uidOfB, "10.21.0.2")
		conn, _ := n.connect(n.container(uidOfA), network)
		if c := n.Authenticate(conn); c.Method != identity.None || !c.Pending {
			t.Errorf("a new pod at the address of a deleted one: %+v", c)
		}
		n.pods.add("a", uidOfA, "10.21.0.2")
		n.want(conn, "prod/a", identity.Cgroup, "")
	})
}

func TestPodCannotPassAsAnother(t *testing.T) {
	withBothDrivers(t, func(t *testing.T, n *cgroupNode) {
		n.pods.add("a", uidOfA, "10.22.0.2")
		n.pods.add("b", uidOfB, "10.22.0.3")
		own := n.container(uidOfA)
		named := harness.PodCgroup(t, own.Dir, n.driver, uidOfB) // as in a container with a writable cgroup
		// As after ARP spoofing on a bridge, the host routes b's address to this namespace.
		links++
		spoofed := harness.NewNetwork(t)
		n.Wire(t, fmt.Sprint("veth", links), spoofed, "10.22.0.3")
		for _, cgroup := range []*harness.Cgroup{own, named} {
			for _, network := range []*harness.Network{n.unrouted("10.22.0.3"), spoofed} {
				conn, _ := n.connect(cgroup, network)
				n.want(conn, "", identity.None, "belongs to pod prod/a")
			}
			conn, _ := n.connect(cgroup, n.unrouted("10.22.0.3", "10.22.0.2"))
			n.want(conn, "prod/a", identity.Cgroup, "")
		}
	})
}

func TestSocketsOfACNIPodDoNotChangeAnIdentity(t *testing.T) {
	withBothDrivers(t, func(t *testing.T, n *cgroupNode) {
		n.pods.add("a", uidOfA, "10.23.0.2")
		n.pods.add("cni", uidOfCNI)
		network, sidecar, cni := n.unrouted("10.23.0.2"), n.container(uidOfA), n.container(uidOfCNI)
		// Each client also creates a TCP socket. The plugin enters the namespace before and after the sidecar.
		for range 2 {
			conn, _ := n.connect(cni, network)
			n.want(conn, "", identity.None, "connected from another network namespace")
			conn, _ = n.connect(sidecar, network)
			n.want(conn, "prod/a", identity.Cgroup, "")
		}
	})
}

func TestRoutesDecideForCallersWithoutAPodUID(t *testing.T) {
	withBothDrivers(t, func(t *testing.T, n *cgroupNode) {
		static := n.container(strings.Repeat("5", 32))
		conn, _ := n.connect(static, n.pod("static", "10.24.0.2"))
		n.want(conn, "prod/static", identity.NetNS, "")
		n.want(n.from(n.unrouted("10.24.0.2")), "", identity.None, "cgroup: the process is not in a pod's cgroup")
	})
}

func TestOnlyRootOutsideOfPodsIsAnOperator(t *testing.T) {
	withBothDrivers(t, func(t *testing.T, n *cgroupNode) {
		conn, _ := n.connect(n.container(uidOfA), n.Network)
		if c := n.Authenticate(conn); !c.Pending || !c.HostNetwork || c.Operator {
			t.Errorf("a host-network pod that is not known yet: %+v", c)
		}
		n.pods.add("a", uidOfA)
		n.want(conn, "prod/a", identity.Cgroup, "")

		n.pods.add("b", uidOfB, "10.25.0.2")
		inPod, _ := n.connect(n.container(uidOfB), n.Network)
		static, _ := n.connect(n.container(strings.Repeat("5", 32)), n.Network)
		for name, conn := range map[string]*net.UnixConn{
			"a pod that has its own network": inPod,
			"a static pod":                   static,
			"another network":                n.from(n.unrouted("10.25.0.2")),
		} {
			if c := n.Authenticate(conn); c.Method != identity.None || c.Operator {
				t.Errorf("%s: %+v", name, c)
			}
		}
		if c := n.Authenticate(n.from(n.Network)); c.Method != identity.None || !c.Operator {
			t.Errorf("root on the node: %+v", c)
		}
	})
}
