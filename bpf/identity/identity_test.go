//go:build integration

package identity_test

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/identity"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestPodIsFoundByItsNetworkNamespace(t *testing.T) {
	n := newNode(t)
	a, b := n.pod("a", "10.7.0.2", "fd07::2"), n.pod("b", "10.7.0.3")
	six := n.pod("six", "fd07::6")
	n.want(n.from(a), "prod/a", identity.NetNS, "")
	n.want(n.from(b), "prod/b", identity.NetNS, "")
	n.want(n.from(six), "prod/six", identity.NetNS, "")
	c := n.from(a)
	n.want(c, "prod/a", identity.NetNS, "")
	n.want(c, "prod/a", identity.NetNS, "") // a second call returns the same
}

// The bridge's forwarding table determines which port leads to an address.
func TestPodIsFoundBehindABridge(t *testing.T) {
	n := newNode(t)
	n.Bridge(t, "cni0", "10.8.0.1/24")
	t.Cleanup(func() { n.remove("cni0") })
	a, b := harness.NewNetwork(t), harness.NewNetwork(t)
	n.Plug(t, "cni0", "port1", a, "10.8.0.2")
	n.Plug(t, "cni0", "port2", b, "10.8.0.3")
	n.pods.add("a", "uid-a", "10.8.0.2")
	n.pods.add("b", "uid-b", "10.8.0.3")
	for network, want := range map[*harness.Network]string{a: "prod/a", b: "prod/b"} {
		conn := n.from(network)
		// A port forwards nothing before it has a carrier. A later call succeeds.
		rig.Eventually(t, soon, func() error {
			if p := n.Authenticate(conn); p.Pending {
				return errors.New(p.Reason)
			}
			return nil
		})
		n.want(conn, want, identity.NetNS, "")
	}
	// Claiming another pod's address changes neither pod's identity.
	b.Claim(t, "10.8.0.2")
	n.want(n.from(b), "prod/b", identity.NetNS, "")
	n.want(n.from(a), "prod/a", identity.NetNS, "")
	// A namespace on the same bridge that has only another pod's address is not authenticated.
	c := harness.NewNetwork(t)
	n.Plug(t, "cni0", "port3", c, "10.8.0.2")
	n.want(n.from(c), "", identity.None, "uses link port1")
	n.pods.add("silent", "uid-silent", "10.8.0.9")
	c.Claim(t, "10.8.0.9")
	n.down("port3")
	if p := n.Authenticate(n.from(c)); !p.Pending {
		t.Errorf("an address for which no host answers: %+v", p)
	}
}

func (n *node) remove(name string) {
	n.t.Helper()
	link, err := n.LinkByName(name)
	if err == nil {
		err = n.LinkDel(link)
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) down(name string) {
	n.t.Helper()
	link, err := n.LinkByName(name)
	if err == nil {
		err = n.LinkSetDown(link)
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

func TestAddressWithoutARouteFromTheHostDoesNotAuthenticate(t *testing.T) {
	n := newNode(t)
	n.pod("a", "10.9.0.2")
	b := n.pod("b", "10.9.0.3")
	b.Claim(t, "10.9.0.2")
	n.want(n.from(b), "prod/b", identity.NetNS, "")
	loose := harness.NewNetwork(t)
	loose.Claim(t, "10.9.0.2")
	n.want(n.from(loose), "", identity.None, "does not lead to the caller's network namespace")
	empty := harness.NewNetwork(t)
	n.want(n.from(empty), "", identity.None, "has no address")
	// The host may have no other route to the address, or have the address itself.
	n.pods.add("gone", "uid-gone", "10.9.0.9")
	loose = harness.NewNetwork(t)
	loose.Claim(t, "10.9.0.9")
	n.want(n.from(loose), "", identity.None, "no route to 10.9.0.9")
	n.Claim(t, "10.9.0.1")
	n.pods.add("host", "uid-host", "10.9.0.1")
	loose = harness.NewNetwork(t)
	loose.Claim(t, "10.9.0.1")
	n.want(n.from(loose), "", identity.None, "does not lead to a local pod")
}

// Any process of a pod can create a user namespace, and in it a network namespace with any
// address.
func TestNestedUserNamespaceWithAnotherPodsAddressIsRefused(t *testing.T) {
	n := newNode(t)
	a := n.pod("a", "10.10.0.2")
	n.pod("b", "10.10.0.3")
	n.want(n.from(a), "prod/a", identity.NetNS, "")
	c := command(t, "claimant "+n.path+" 10.10.0.3")
	c.SysProcAttr.Cloneflags = unix.CLONE_NEWUSER | unix.CLONE_NEWNET
	c.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: 0, Size: 1}}
	c.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: 0, Size: 1}}
	c.run(a.Start).do()
	n.want(n.accept(), "", identity.None, "does not lead to the caller's network namespace")
}

// The owner of a namespace must not be able to delay the authenticator.
func TestNumberOfAddressesIsBounded(t *testing.T) {
	n := newNode(t)
	loose := harness.NewNetwork(t)
	for i := range 200 {
		loose.Claim(t, fmt.Sprintf("10.11.%d.2", i))
	}
	asked := 0
	p, err := identity.Open(identity.Options{Pods: counting{&asked}})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	is(t, p.Authenticate(n.from(loose)), "", identity.None, "10.11.")
	if asked == 0 || asked > 64 {
		t.Errorf("%d addresses were looked at", asked)
	}
}

type counting struct{ asked *int }

func (c counting) At(netip.Addr) []identity.Pod { *c.asked++; return nil }

func (c counting) WithUID(string) (identity.Pod, bool) { return identity.Pod{}, false }

func TestPodThatIsNotKnownYetIsPending(t *testing.T) {
	n := newNode(t)
	a := harness.NewNetwork(t)
	n.Wire(t, "early", a, "10.12.0.2")
	c := n.from(a)
	if p := n.Authenticate(c); !p.Pending || !strings.Contains(p.Reason, "no known pod on this node has address 10.12.0.2") {
		t.Errorf("%+v", p)
	}
	n.pods.add("a", "uid-a", "10.12.0.2")
	n.want(c, "prod/a", identity.NetNS, "")
	n.pods.add("next", "uid-next", "10.12.0.2")
	if p := n.Authenticate(c); !p.Pending || !strings.Contains(p.Reason, "several pods") {
		t.Errorf("%+v", p)
	}
}

// Host-network pods share a network namespace, so they are distinguished by process.
func TestPodWithHostNetworkIsFoundByItsProcess(t *testing.T) {
	requirePIDFD(t)
	n := newNode(t)
	n.want(n.from(n.Network), "", identity.None, "netns: the caller is on the host network")
	const uid, other = "aaaaaaaa-0000-4000-8000-000000000001", "aaaaaaaa-0000-4000-8000-000000000002"
	c := command(t, "client "+n.path).run(started)
	enter(t, uid, c.Process.Pid)
	c.do()
	conn := n.accept()
	if p := n.Authenticate(conn); !p.Pending || !strings.Contains(p.Reason, uid) {
		t.Errorf("a pod that is not known: %+v", p)
	}
	n.pods.add("hostly", uid)
	n.want(conn, "prod/hostly", identity.PIDFD, "")
	// A process of a pod with its own network namespace cannot be in the host's.
	c = command(t, "client "+n.path).run(started)
	enter(t, other, c.Process.Pid)
	n.pods.add("own", other, "10.13.0.9")
	c.do()
	n.want(n.accept(), "", identity.None, "the socket is on the host network, but")
}

func TestNetworkNamespaceAndProcessMustAgree(t *testing.T) {
	requirePIDFD(t)
	n := newNode(t)
	const mine, other = "bbbbbbbb-0000-4000-8000-000000000001", "bbbbbbbb-0000-4000-8000-000000000002"
	a := harness.NewNetwork(t)
	n.Wire(t, "agree", a, "10.14.0.2")
	n.pods.add("a", mine, "10.14.0.2")
	n.pods.add("b", other, "10.14.0.3")
	for uid, want := range map[string]string{mine: "prod/a", other: ""} {
		c := command(t, "client "+n.path).run(a.Start)
		enter(t, uid, c.Process.Pid)
		c.do()
		method, reason := identity.NetNS, ""
		if want == "" {
			method, reason = identity.None, "the network namespace belongs to pod prod/a, but the process belongs to pod prod/b"
		}
		n.want(n.accept(), want, method, reason)
	}
	// No route leads to this network namespace, so the process determines the pod.
	loose := harness.NewNetwork(t)
	c := command(t, "client "+n.path).run(loose.Start)
	enter(t, mine, c.Process.Pid)
	c.do()
	conn := n.accept()
	n.want(conn, "prod/a", identity.PIDFD, "")
	loose.Claim(t, "10.14.0.3")
	n.want(conn, "", identity.None, "claims the address of pod prod/b")
}

// enter moves a process to a cgroup that is named like a pod's.
func enter(t *testing.T, uid string, pid int) {
	t.Helper()
	root := ""
	for _, dir := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/systemd"} {
		if _, err := os.Stat(filepath.Join(dir, "cgroup.procs")); err == nil {
			root = dir
			break
		}
	}
	if root == "" {
		t.Skip("no cgroup can be made here: there is no hierarchy")
	}
	readCgroups++
	top := filepath.Join(root, fmt.Sprintf("fingerpost-test-%d-%d", os.Getpid(), readCgroups))
	dir := filepath.Join(top, "pod"+uid)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Skipf("no cgroup can be made here: %v", err)
	}
	procs := func(dir string) error {
		return os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(fmt.Sprint(pid)), 0o644)
	}
	if err := procs(dir); err != nil {
		t.Skipf("no process can be put into a cgroup here: %v", err)
	}
	t.Cleanup(func() {
		// The process may have exited already.
		_ = procs(root)
		rig.Eventually(t, soon, func() error { return os.Remove(dir) })
		if err := os.Remove(top); err != nil {
			t.Error(err)
		}
	})
}

// The PID may have been reused.
func TestProcessThatEndsDuringAuthentication(t *testing.T) {
	requirePIDFD(t)
	n := newNode(t)
	const uid = "cccccccc-0000-4000-8000-000000000001"
	n.pods.add("a", uid)
	c := command(t, "client "+n.path).run(started)
	enter(t, uid, c.Process.Pid)
	c.do()
	conn := n.accept()
	n.want(conn, "prod/a", identity.PIDFD, "")
	ends := true
	n.AfterCgroups(func(int) {
		if ends {
			c.End()
		}
	})
	n.want(conn, "", identity.None, "the process has exited")
	ends = false
	n.want(conn, "", identity.None, "pidfd: ")
}

// The network namespace outlives the process.
func TestNetworkNamespaceOfAnEndedProcess(t *testing.T) {
	n := newNode(t)
	a := harness.NewNetwork(t)
	n.Wire(t, "gone", a, "10.15.0.2")
	n.pods.add("a", "uid-a", "10.15.0.2")
	c := command(t, "client "+n.path).run(a.Start)
	c.do()
	conn := n.accept()
	c.End()
	n.want(conn, "prod/a", identity.NetNS, "")
	conn.Close()
	n.want(conn, "", identity.None, "use of closed")
	n.remove("gone")
	n.want(n.from(a), "", identity.None, "has no address")
	n.want(n.from(n.pod("b", "10.15.0.3")), "prod/b", identity.NetNS, "")
}

func TestOriginHasNamespaceAndUserOfTheCaller(t *testing.T) {
	n := newNode(t)
	cookie := func(network *harness.Network) (v uint64) {
		t.Helper()
		if err := network.Do(func() error {
			fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM, 0)
			if err != nil {
				return err
			}
			defer unix.Close(fd)
			v, err = unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_NETNS_COOKIE)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		return v
	}
	a, b := n.pod("a", "10.14.0.2"), n.pod("b", "10.14.0.3")
	seen := map[uint64]bool{}
	for _, network := range []*harness.Network{n.Network, a, b} {
		o, err := identity.OriginOf(n.from(network))
		if err != nil || o.Network != cookie(network) || o.Network == 0 || o.User != uint32(os.Getuid()) {
			t.Errorf("%+v, %v, want network %d", o, err, cookie(network))
		}
		seen[o.Network] = true
	}
	if len(seen) != 3 {
		t.Errorf("%d cookies of 3 networks", len(seen))
	}
	if os.Getuid() != 0 {
		return // there is no other user to test with
	}
	c := command(t, "client "+n.path)
	c.SysProcAttr.Credential = &syscall.Credential{Uid: 15001, Gid: 15001}
	c.run(a.Start).do()
	if o, err := identity.OriginOf(n.accept()); err != nil || o.User != 15001 || o.Network != cookie(a) {
		t.Errorf("%+v, %v", o, err)
	}
}
