//go:build integration

package redirect_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// pods moves this process to a cgroup of pods below that of the node, to which the programs must
// be attached. It returns the cgroup of the node.
func (n *node) pods() (root string) {
	n.t.Helper()
	root = n.options.Cgroup
	n.options.Cgroup = filepath.Join(root, "kubepods")
	if err := os.Mkdir(n.options.Cgroup, 0o755); err != nil {
		n.t.Fatal(err)
	}
	pods := n.options.Cgroup
	n.enter(pods)
	n.t.Cleanup(func() {
		n.enter(n.home)
		if err := os.Remove(pods); err != nil {
			n.t.Error(err)
		}
	})
	return root
}

func TestCiliumStartsBesideRedirection(t *testing.T) {
	n := newNode(t)
	root := n.pods()
	r := n.open()
	p := n.services()
	p.allow(r)
	set(t, r, users)
	want := by(t, r, users)
	for range 2 {
		if err := harness.DetachAll(root); err != nil {
			t.Error(err)
		}
		same(t, p.dial(users), want)
		r.Close() // the programs stay attached without an agent
	}
}

// A socket-level load balancer rewrites Service addresses in connect(2). Redirection must run first regardless of
// attach order, and leave other connections to the load balancer.
func TestRedirectionSeesTheServiceBesideALoadBalancerAtSockets(t *testing.T) {
	for _, first := range []bool{true, false} {
		n := newNode(t)
		root := n.pods()
		if first {
			harness.LoadBalancer(t, root, netip.MustParseAddrPort(users), netip.MustParseAddrPort(direct))
		}
		r := n.open()
		if !first {
			harness.LoadBalancer(t, root, netip.MustParseAddrPort(users), netip.MustParseAddrPort(direct))
		}
		p := n.services()
		p.allow(r)
		arrives := func(want string) {
			t.Helper()
			s := p.socket(unix.AF_INET)
			defer s.close()
			if err := unix.Connect(s.fd, address(unix.AF_INET, users)); err != nil {
				t.Fatal(err)
			}
			same(t, s.line(), want)
		}
		arrives("direct " + direct)
		set(t, r, users)
		arrives(by(t, r, users))
		same(t, p.dial(users), by(t, r, users)) // the peer is the Service
		set(t, r)
		arrives("direct " + direct)
	}
}

// The previous agent was configured with the root of all cgroups. While the programs of both agents are attached, a
// connection must be redirected only once.
func TestProgramsAtAnotherCgroupAreReplaced(t *testing.T) {
	n := newNode(t)
	root := n.pods()
	pods := n.options.Cgroup
	n.options.Cgroup = root
	old := n.open()
	if err := harness.DetachAll(root); !errors.Is(err, unix.ENOENT) {
		t.Errorf("Cilium starts beside the programs at the root: %v", err)
	}
	p := n.services()
	p.allow(old)
	set(t, old, users)
	want := by(t, old, users)
	old.Close()
	n.options.Cgroup = pods
	var calls atomic.Int64
	stop, done := make(chan struct{}), make(chan error, 1)
	go func() {
		done <- p.Do(func() error {
			for {
				select {
				case <-stop:
					return nil
				default:
				}
				c, err := net.Dial("tcp", users)
				if err != nil {
					return err
				}
				var line [64]byte
				k, err := c.Read(line[:])
				peer := c.RemoteAddr().String()
				c.Close()
				if err != nil || string(line[:k]) != want+"\n" || peer != users {
					return fmt.Errorf("arrived at %q as %s: %w", line[:k], peer, err)
				}
				calls.Add(1)
			}
		})
	}()
	rig.Until(t, soon, "the first call", func() bool { return calls.Load() > 0 })
	r := n.open()
	before := calls.Load()
	rig.Until(t, soon, "calls after the upgrade", func() bool { return calls.Load() > before+10 })
	close(stop)
	if err := <-done; err != nil {
		t.Error(err)
	}
	if r.Recreated() != len(redirect.Programs()) || r.Replaced() {
		t.Errorf("%d programs were attached anew, maps replaced: %t", r.Recreated(), r.Replaced())
	}
	n.attached(1)
	n.pinned()
	n.options.Cgroup = root
	n.attached(0)
	if err := harness.DetachAll(root); err != nil {
		t.Error(err)
	}
}

func TestCheckFindsProgramsThatNoLongerRun(t *testing.T) {
	n := newNode(t)
	root := n.pods()
	r := n.open()
	if err := r.Check(); err != nil {
		t.Fatal(err)
	}
	// Cilium before 1.14 attaches its programs without BPF_F_ALLOW_MULTI. The agent's programs would prevent them from
	// running for pods.
	other, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.CGroupSockAddr, AttachType: ebpf.AttachCGroupInet4Connect, Instructions: verdict(1), License: "MIT"})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	dir, err := os.Open(root)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if err := link.RawAttachProgram(link.RawAttachProgramOptions{Target: int(dir.Fd()), Program: other, Attach: ebpf.AttachCGroupInet4Connect}); err != nil {
		t.Fatal(err)
	}
	reason(t, r.Check(), redirect.Exclusive, "BPF_F_ALLOW_MULTI")
	if err := harness.DetachAll(root); err != nil {
		t.Fatal(err)
	}
	n.enter(n.home)
	if err := errors.Join(os.Remove(n.options.Cgroup), os.Mkdir(n.options.Cgroup, 0o755)); err != nil {
		t.Fatal(err)
	}
	reason(t, r.Check(), redirect.AttachPoint, "no longer attached to cgroup")
}

// The sidecar keeps a connection open after its destination was removed. The reset makes the
// application connect again.
func TestConnectionsToRemovedDestinationsAreReset(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.services()
	p.allow(r)
	set(t, r, users, canary, direct, users6)
	var sockets []string // the sidecar's, from /proc/net/tcp
	for _, to := range []string{users, users6} {
		number, _ := r.Number(netip.MustParseAddrPort(to))
		ip := number.As4()
		sockets = append(sockets, fmt.Sprintf(" %08X:%04X ", binary.NativeEndian.Uint32(ip[:]), redirect.Port))
	}
	gone, unready, there, gone6 := p.stream(users), p.stream(canary), p.stream(direct), p.stream(users6)
	exists := func(a netip.Addr) bool {
		return a != netip.MustParseAddrPort(users).Addr() && a != netip.MustParseAddrPort(users6).Addr()
	}
	reset := func() {
		t.Helper()
		if err := r.Reset(exists); err != nil {
			t.Fatal(err)
		}
	}
	reset()
	gone.lives() // the destination still exists
	set(t, r, direct)
	gone.lives()
	reset()
	for _, s := range []*stream{gone, gone6} {
		rig.Until(t, soon, "a reset connection", func() bool {
			_, err := fmt.Fprintln(s, "hello")
			if err == nil {
				_, err = s.Read(make([]byte, 64))
			}
			return errors.Is(err, unix.ECONNRESET) || errors.Is(err, unix.EPIPE)
		})
	}
	unready.lives()
	there.lives()
	// The sidecar must notice the reset too, or its end stays open.
	rig.Until(t, soon, "the end of the sidecar's socket", func() bool {
		var table []byte
		p.do(func() (err error) { table, err = os.ReadFile("/proc/thread-self/net/tcp"); return err })
		return !slices.ContainsFunc(sockets, func(s string) bool { return strings.Contains(string(table), s) })
	})
	// Another pod may get the address, also after a restart of the agent.
	r.Close()
	r = n.open()
	set(t, r, users, direct)
	again := p.stream(users)
	again.lives()
	again.lives()
}
