//go:build integration

package reset_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/test/harness"
)

// hostEnv makes the test binary run the tests in a simulated host network namespace.
const hostEnv = "RESET_TEST_HOST"

func TestMain(m *testing.M) {
	if os.Getenv(hostEnv) != "" {
		goleak.VerifyTestMain(m)
		return
	}
	// The network namespace must be set before the process starts, so that it applies to all threads.
	cmd := exec.Command(os.Args[0], os.Args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), hostEnv+"=1")
	cmd.SysProcAttr = harness.OwnNetwork()
	cmd.SysProcAttr.Pdeathsig = unix.SIGKILL
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		fmt.Fprintln(os.Stderr, "no network namespace can be made here:", err)
		os.Exit(1)
	}
	os.Exit(cmd.ProcessState.ExitCode())
}

// soon is the timeout for all waits.
const soon = 30 * time.Second

// The host's addresses, which pods use as their gateways.
const gateway, gateway6 = "10.9.0.254", "fe80::1"

// host is a node with conntrack enabled, as under kube-proxy. Its resetter has the agent's capabilities.
type host struct {
	*harness.Network
	resetter *reset.Resetter
	t        testing.TB
}

func newHost(t testing.TB) *host {
	t.Helper()
	h := &host{Network: harness.ThisNetwork(t), t: t}
	for _, name := range []string{"net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding"} {
		if err := os.WriteFile("/proc/sys/"+name, []byte("1"), 0); err != nil {
			t.Fatal(err)
		}
	}
	h.run("ip link set lo up")
	h.run("ip address replace " + gateway + "/32 dev lo")
	for _, program := range []string{"iptables", "ip6tables"} {
		h.run(program + " -A FORWARD -m conntrack --ctstate INVALID -j DROP")
		t.Cleanup(func() { h.run(program + " -F FORWARD") })
	}
	if err := withCapabilities([]int{unix.CAP_BPF, unix.CAP_NET_ADMIN}, func() (err error) {
		h.resetter, err = harness.AsAgent(func() (*reset.Resetter, error) { return reset.Open(slog.New(slog.DiscardHandler)) })
		return err
	}); err != nil {
		t.Fatalf("connections cannot be reset here: %v", err)
	}
	t.Cleanup(h.resetter.Close)
	return h
}

// withCapabilities runs f on a thread that has only the given capabilities.
func withCapabilities(capabilities []int, f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread exits with its goroutine
		var sets [2]unix.CapUserData
		for _, c := range capabilities {
			sets[c/32].Effective |= 1 << (c % 32)
			sets[c/32].Permitted |= 1 << (c % 32)
		}
		err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
		if err == nil {
			err = f()
		}
		done <- err
	}()
	return <-done
}

// run runs a command on the host.
func (h *host) run(line string) {
	h.t.Helper()
	f := strings.Fields(line)
	if out, err := exec.Command(f[0], f[1:]...).CombinedOutput(); err != nil {
		h.t.Fatalf("%s: %v\n%s", line, err, out)
	}
}

// pod adds a pod with a point-to-point link to the host, or with a port of its bridge.
func (h *host) pod(link string, bridge bool, addrs ...string) *harness.Network {
	h.t.Helper()
	pod := harness.NewNetwork(h.t)
	at := link
	if bridge {
		at = "cni0"
		h.Plug(h.t, at, link, pod, addrs...)
		for _, addr := range addrs {
			h.run("ip route replace " + addr + " dev cni0")
		}
	} else {
		h.Wire(h.t, link, pod, addrs...)
	}
	h.t.Cleanup(func() { h.run("ip link delete " + link) }) // the kernel removes a namespace later
	h.run("ip address replace " + gateway6 + "/64 dev " + at + " nodad")
	err := pod.Do(func() error {
		for _, line := range []string{
			"ip route add default via " + gateway + " dev eth0 onlink",
			"ip -6 route add default via " + gateway6 + " dev eth0",
		} {
			f := strings.Fields(line)
			if out, err := exec.Command(f[0], f[1:]...).CombinedOutput(); err != nil {
				return fmt.Errorf("%s: %w\n%s", line, err, out)
			}
		}
		return nil
	})
	if err != nil {
		h.t.Fatal(err)
	}
	return pod
}

// silence makes a pod unresponsive by sending its packets to a wrong hardware address.
func (h *host) silence(addr, link string) {
	h.t.Helper()
	h.run("ip neighbour replace " + addr + " dev " + link + " lladdr 02:00:00:00:00:09 nud permanent")
}

// wake undoes silence.
func (h *host) wake(addr, link string) {
	h.t.Helper()
	h.run("ip neighbour delete " + addr + " dev " + link)
}

// echo starts an echo server in a pod.
func (h *host) echo(pod *harness.Network, addr string) {
	h.t.Helper()
	var l net.Listener
	if err := pod.Do(func() (err error) {
		l, err = net.Listen("tcp", addr)
		return err
	}); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			h.t.Cleanup(func() { c.Close() })
			go func() { _, _ = io.Copy(c, c) }()
		}
	}()
}

// dial connects from a pod and checks that the server responds.
func (h *host) dial(pod *harness.Network, addr string) net.Conn {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), soon)
	defer cancel()
	c, err := pod.Dial(ctx, "tcp", addr)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { c.Close() })
	h.answers(c)
	return c
}

func (h *host) answers(c net.Conn) {
	h.t.Helper()
	got := make([]byte, 5)
	_ = c.SetDeadline(time.Now().Add(soon))
	_, err := c.Write([]byte("hello"))
	if err == nil {
		_, err = io.ReadFull(c, got)
	}
	if err != nil || string(got) != "hello" {
		h.t.Fatalf("%s answers %q, %v", c.RemoteAddr(), got, err)
	}
}

// track adds entries to the host's conntrack table.
func (h *host) track(entries int) {
	h.t.Helper()
	for i := range entries {
		from, to := net.IPv4(10, 8, byte(i>>8), byte(i)), net.IPv4(10, 7, 0, byte(i>>16))
		err := h.ConntrackCreate(netlink.ConntrackTable, netlink.FAMILY_V4, &netlink.ConntrackFlow{
			FamilyType: netlink.FAMILY_V4, TimeOut: 3600, ProtoInfo: &netlink.ProtoInfoTCP{State: nl.TCP_CONNTRACK_ESTABLISHED},
			Forward: netlink.IPTuple{SrcIP: from, DstIP: to, SrcPort: 1, DstPort: 80, Protocol: unix.IPPROTO_TCP},
			Reverse: netlink.IPTuple{SrcIP: to, DstIP: from, SrcPort: 80, DstPort: 1, Protocol: unix.IPPROTO_TCP},
		})
		if err != nil {
			h.t.Fatal(err)
		}
	}
}

// find returns the sockets of the connections whose packets go to an address.
func (h *host) find(peer string, untracked ...reset.Connection) (sockets []reset.Socket) {
	h.t.Helper()
	err := withCapabilities([]int{unix.CAP_BPF, unix.CAP_NET_ADMIN}, func() (err error) {
		sockets, err = h.resetter.Find(func(c *reset.Connection) bool { return c.Peer.Addr() == netip.MustParseAddr(peer) }, untracked)
		return err
	})
	if err != nil {
		h.t.Fatal(err)
	}
	return sockets
}

// findOne returns the socket of the only connection to an address.
func (h *host) findOne(peer string, untracked ...reset.Connection) reset.Socket {
	h.t.Helper()
	sockets := h.find(peer, untracked...)
	if len(sockets) != 1 {
		h.t.Fatalf("there are %+v to %s, want one socket", sockets, peer)
	}
	return sockets[0]
}

// reset resets a connection, and reports whether it is closed then.
func (h *host) reset(s reset.Socket) (closed bool) {
	h.t.Helper()
	err := withCapabilities([]int{unix.CAP_BPF, unix.CAP_NET_ADMIN}, func() (err error) {
		closed, err = h.resetter.Reset(s)
		return err
	})
	if err != nil {
		h.t.Fatalf("%+v: %v", s, err)
	}
	return closed
}
