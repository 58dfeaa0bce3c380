//go:build integration

package strict_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// timeout applies to all waits.
const timeout = 20 * time.Second

// family holds the test addresses of one IP family.
type family struct{ name, iptables, node, server, client string }

var (
	ipv4 = family{"IPv4", "iptables", "10.77.0.1", "10.77.0.2", "10.77.0.3"}
	ipv6 = family{"IPv6", "ip6tables", "fd00:77::1", "fd00:77::2", "fd00:77::3"}
)

// node is a host that routes between two pods. This process is in its cgroup of pods.
type node struct {
	family
	t                          *testing.T
	host, serverPod, clientPod *harness.Network
	cgroup, pins               string
	redirector                 *redirect.Redirector
	filter                     *strict.Filter
}

func inBothFamilies(t *testing.T, test func(*testing.T, *node)) {
	for _, f := range []family{ipv4, ipv6} {
		t.Run(f.name, func(t *testing.T) { test(t, newNode(t, f)) })
	}
}

func newNode(t *testing.T, f family) *node {
	n := &node{family: f, t: t, cgroup: harness.NewCgroup(t).Dir, host: harness.NewNetwork(t)}
	home := rig.OwnCgroup(t, filepath.Dir(n.cgroup))
	enter := func(dir string) { n.must(os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte("0"), 0)) }
	enter(n.cgroup)
	t.Cleanup(func() { enter(home) })
	bpffs := t.TempDir()
	n.must(unix.Mount("bpf", bpffs, "bpf", 0, ""))
	t.Cleanup(func() { n.must(unix.Unmount(bpffs, unix.MNT_DETACH)) })
	n.pins = filepath.Join(bpffs, "fingerpost")
	var err error
	n.redirector, err = harness.AsAgent(func() (*redirect.Redirector, error) {
		return redirect.Open(redirect.Options{Cgroup: n.cgroup, Dir: n.pins})
	})
	n.must(err)
	t.Cleanup(n.redirector.Close)
	for name, value := range map[string]string{"ipv4/ip_forward": "1", "ipv6/conf/all/forwarding": "1", "ipv6/conf/default/accept_dad": "0"} {
		n.must(n.host.Do(func() error { return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0) }))
	}
	n.serverPod, n.clientPod = n.addPod("server", f.server), n.addPod("client", f.client)
	return n
}

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) run(in *harness.Network, format string, args ...any) {
	n.t.Helper()
	words := strings.Fields(fmt.Sprintf(format, args...))
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Stderr = os.Stderr
	n.must(in.Do(cmd.Run))
}

func (n *node) addPod(name, addr string) *harness.Network {
	pod := harness.NewNetwork(n.t)
	n.host.Wire(n.t, name, pod, addr)
	n.run(n.host, "ip address add %s dev %s", n.node, name)
	n.run(pod, "ip route add default via %s dev eth0 onlink", n.node)
	return pod
}

// open opens the filter with only the agent's capabilities, under which the verifier is stricter.
func (n *node) open() {
	n.t.Helper()
	var err error
	n.filter, err = harness.AsAgent(func() (*strict.Filter, error) { return strict.Open(n.cgroup, n.pins) })
	n.must(err)
	n.t.Cleanup(n.filter.Close)
}

// pod returns the server's pod, whose port 15008 is open.
func (n *node) pod(isStrict bool) strict.Pod {
	p := strict.Pod{ID: 7, Addrs: []netip.Addr{netip.MustParseAddr(n.server)}, Strict: isStrict, OpenPorts: []uint16{15008}}
	n.must(n.serverPod.Do(func() error {
		fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		p.Network, err = unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_NETNS_COOKIE)
		return err
	}))
	return p
}

func (n *node) set(pods ...strict.Pod) {
	n.t.Helper()
	n.must(n.filter.Set(pods))
}

// listen starts an echo server at all addresses of a network.
func (n *node) listen(in *harness.Network, port string) {
	var l net.Listener
	n.must(in.Do(func() (err error) { l, err = net.Listen("tcp", ":"+port); return err }))
	n.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(n.t.Context(), func() { c.Close() })
			go func() { _, _ = io.Copy(c, c) }()
		}
	}()
}

func echo(c net.Conn) error {
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if _, err := c.Write([]byte{1}); err != nil {
		return err
	}
	_, err := c.Read(make([]byte, 1))
	return err
}

// passes checks that a new connection carries data both ways, and returns the connection.
func (n *node) passes(from *harness.Network, host, port string) net.Conn {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), timeout)
	defer cancel()
	c, err := from.Dial(ctx, "tcp", net.JoinHostPort(host, port))
	n.must(err)
	n.t.Cleanup(func() { c.Close() })
	n.must(echo(c))
	return c
}

func (n *node) dropped() uint64 {
	inbound, outbound, err := n.filter.Dropped()
	n.must(err)
	return inbound + outbound
}

// isDropped checks that the SYN of a new connection is dropped.
func (n *node) isDropped(from *harness.Network, host, port string) {
	n.t.Helper()
	before := n.dropped()
	ctx, cancel := context.WithCancel(n.t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() {
		_, err := from.Dial(ctx, "tcp", net.JoinHostPort(host, port))
		done <- err
	}()
	rig.Eventually(n.t, timeout, func() error {
		if len(done) == 0 && n.dropped() == before {
			return errors.New("no packet was dropped")
		}
		return nil
	})
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		n.t.Fatalf("the connection to port %s of %s does not hang: %v", port, host, err)
	}
}
