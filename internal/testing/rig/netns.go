package rig

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// OwnNetwork makes a command run in a new, empty network namespace. A user other than root becomes root in a
// user namespace. Starting the command fails where the system does not allow that.
func OwnNetwork() *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
	if os.Geteuid() != 0 {
		attr.Cloneflags |= unix.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}}
	}
	return attr
}

// Network is a network namespace with a loopback interface, for a pod or for a host to which pods are wired.
type Network struct {
	*netlink.Handle
	ns netns.NsHandle
}

// NewNetwork creates a network namespace that is removed when the test ends. It skips the test if that is not
// permitted.
func NewNetwork(t testing.TB) *Network {
	t.Helper()
	n, err := CreateNetwork()
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(n.Remove)
	// A new namespace inherits the host's IPv4 settings. These are the kernel's defaults.
	for _, name := range []string{"ipv4/ip_forward", "ipv4/conf/all/rp_filter", "ipv4/conf/default/rp_filter"} {
		n.Sysctl(t, name, "0")
	}
	return n
}

// CreateNetwork creates a network namespace outside a test. It requires root. The caller must call [Network.Remove].
func CreateNetwork() (*Network, error) {
	n := &Network{}
	err := onThread(func() (err error) {
		if err = unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		if n.ns, err = netns.Get(); err != nil {
			return err
		}
		if n.Handle, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
			return err
		}
		return n.up("lo")
	})
	if err != nil {
		return nil, fmt.Errorf("failed to create a network namespace: %w", err)
	}
	return n, nil
}

// Remove releases the namespace. The kernel deletes it once it has no processes and no sockets.
func (n *Network) Remove() {
	n.Close()
	_ = n.ns.Close()
}

// Sysctl sets a kernel parameter of the namespace. The name is a path below /proc/sys/net.
func (n *Network) Sysctl(t testing.TB, name, value string) {
	t.Helper()
	if err := n.Do(func() error { return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0) }); err != nil {
		t.Fatal(err)
	}
}

// ThisNetwork returns this process's network namespace. A test may modify it only if it is not the host's namespace.
func ThisNetwork(t testing.TB) *Network {
	t.Helper()
	ns, err := netns.Get()
	if err != nil {
		t.Fatal(err)
	}
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.Close(); _ = ns.Close() })
	return &Network{Handle: h, ns: ns}
}

// NetworkOf returns the network namespace of a process that the test has started.
func NetworkOf(t testing.TB, pid int) *Network {
	t.Helper()
	ns, err := netns.GetFromPid(pid)
	if err != nil {
		t.Fatal(err)
	}
	h, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.Close(); _ = ns.Close() })
	return &Network{Handle: h, ns: ns}
}

// onThread runs f on a dedicated thread, whose network namespace f may change.
func onThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		restored, err := restoring(f)
		if restored {
			runtime.UnlockOSThread()
		} // otherwise the thread exits with its goroutine
		done <- err
	}()
	return <-done
}

// restoring runs f, and then restores the network namespace of the thread, which f may change. It reports
// whether that worked. The caller has locked the thread.
func restoring(f func() error) (restored bool, err error) {
	here, err := netns.Get()
	if err != nil {
		return true, err
	}
	err = f()
	back := netns.Set(here)
	return back == nil, errors.Join(err, back, here.Close())
}

// in returns a function that moves its thread into the namespace and calls f.
func (n *Network) in(f func() error) func() error {
	return func() error {
		if err := netns.Set(n.ns); err != nil {
			return err
		}
		return f()
	}
}

// Do calls f in the namespace. Sockets that f creates and commands that it starts inherit the namespace, but goroutines
// do not.
func (n *Network) Do(f func() error) error { return onThread(n.in(f)) }

// Descriptor returns the namespace's file descriptor, for creating links in it.
func (n *Network) Descriptor() netlink.NsFd { return netlink.NsFd(n.ns) }

// Start starts a command in the namespace.
func (n *Network) Start(cmd *exec.Cmd) error { return n.Do(cmd.Start) }

// Dial connects from the namespace. A nil n means the namespace of this process.
func (n *Network) Dial(ctx context.Context, network, address string) (c net.Conn, err error) {
	dial := func() (err error) {
		c, err = (&net.Dialer{}).DialContext(ctx, network, address)
		return err
	}
	if n == nil {
		err = dial()
	} else {
		err = n.Do(dial)
	}
	return c, err
}

// Listen listens on a TCP address in a namespace. The caller closes the listener.
func Listen(t testing.TB, in *Network, address string) (l net.Listener) {
	t.Helper()
	err := in.Do(func() (err error) {
		l, err = net.Listen("tcp", address)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func (n *Network) up(name string) error {
	link, err := n.LinkByName(name)
	if err != nil {
		return err
	}
	return n.LinkSetUp(link)
}

// Claim adds an address to the loopback interface.
func (n *Network) Claim(t testing.TB, addr string) {
	t.Helper()
	if err := n.address("lo", netip.MustParseAddr(addr)); err != nil {
		t.Fatal(err)
	}
}

// Local makes all addresses of the prefix local addresses of the namespace.
func (n *Network) Local(t testing.TB, prefix string) {
	t.Helper()
	link, err := n.LinkByName("lo")
	if err == nil {
		p := netip.MustParsePrefix(prefix)
		err = n.RouteReplace(&netlink.Route{
			LinkIndex: link.Attrs().Index, Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_LOCAL, Scope: netlink.SCOPE_HOST,
			Dst: &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())},
		})
	}
	if err != nil {
		t.Fatal(err)
	}
}

func (n *Network) address(link string, addr netip.Addr) error {
	l, err := n.LinkByName(link)
	if err != nil {
		return err
	}
	return n.AddrReplace(l, &netlink.Addr{IPNet: host(addr), Flags: unix.IFA_F_NODAD})
}

func host(addr netip.Addr) *net.IPNet {
	return &net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(addr.BitLen(), addr.BitLen())}
}

// Wire connects a pod to the host namespace n with a routed veth pair, as most network plugins do. The pod gets addrs,
// and the host routes them through the interface called name.
func (n *Network) Wire(t testing.TB, name string, pod *Network, addrs ...string) {
	t.Helper()
	if err := n.WirePod(name, pod, addrs...); err != nil {
		t.Fatal(err)
	}
}

// WirePod is [Network.Wire] outside a test.
func (n *Network) WirePod(name string, pod *Network, addrs ...string) error {
	return n.wire(name, pod, "", addrs)
}

// Default adds a default route through eth0 to gateway, an address of the host. The host is then the namespace's only
// neighbor, which matters because the kernel's neighbor table limit is shared by all namespaces.
func (n *Network) Default(t testing.TB, gateway string) {
	t.Helper()
	link, err := n.LinkByName("eth0")
	if err == nil {
		err = n.RouteReplace(&netlink.Route{
			LinkIndex: link.Attrs().Index, Dst: &net.IPNet{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 32)},
			Gw: netip.MustParseAddr(gateway).AsSlice(), Flags: int(netlink.FLAG_ONLINK),
		})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Bridge creates a bridge and assigns it the address in prefix.
func (n *Network) Bridge(t testing.TB, name, prefix string) {
	t.Helper()
	// A bridge without its own MAC address borrows a port's, and flushes its neighbors when that address changes.
	own := net.HardwareAddr{0x02, 0, 0, 0, 0, 0x01}
	err := n.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: name, HardwareAddr: own}})
	var link netlink.Link
	if err == nil {
		link, err = n.LinkByName(name)
	}
	if err == nil {
		p := netip.MustParsePrefix(prefix)
		err = n.AddrAdd(link, &netlink.Addr{IPNet: &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}, Flags: unix.IFA_F_NODAD})
	}
	if err == nil {
		err = n.LinkSetUp(link)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Plug connects a pod to a port of a bridge.
func (n *Network) Plug(t testing.TB, bridge, name string, pod *Network, addrs ...string) {
	t.Helper()
	if err := n.wire(name, pod, bridge, addrs); err != nil {
		t.Fatal(err)
	}
}

func (n *Network) wire(name string, pod *Network, bridge string, addrs []string) error {
	veth := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name}, PeerName: "eth0", PeerNamespace: pod.Descriptor()}
	if err := n.LinkAdd(veth); err != nil {
		return fmt.Errorf("veth %s: %w", name, err)
	}
	for _, addr := range addrs {
		if err := pod.address("eth0", netip.MustParseAddr(addr)); err != nil {
			return err
		}
	}
	if err := pod.up("eth0"); err != nil {
		return err
	}
	link, err := n.LinkByName(name)
	if err != nil {
		return err
	}
	if bridge != "" {
		master, err := n.LinkByName(bridge)
		if err != nil {
			return err
		}
		if err := n.LinkSetMaster(link, master); err != nil {
			return err
		}
	}
	if err := n.LinkSetUp(link); err != nil || bridge != "" {
		return err
	}
	for _, addr := range addrs {
		r := &netlink.Route{LinkIndex: link.Attrs().Index, Dst: host(netip.MustParseAddr(addr)), Scope: netlink.SCOPE_LINK}
		if err := n.RouteReplace(r); err != nil {
			return fmt.Errorf("route to %s: %w", addr, err)
		}
	}
	return nil
}
