//go:build integration

package strict_test

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestOnlyPlaintextOfOthersIsDropped(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, n *node) {
		n.listen(n.serverPod, "80") // older than the programs
		n.open()
		n.listen(n.serverPod, "81")
		n.listen(n.serverPod, "15008")
		n.listen(n.clientPod, "80")
		byAddress := n.pod(true)
		byAddress.Network = 0
		for _, pod := range []strict.Pod{n.pod(true), byAddress} {
			n.set(pod)
			for _, port := range []string{"80", "81"} {
				n.isDropped(n.clientPod, n.server, port)
				n.passes(n.host, n.server, port)
				n.passes(n.serverPod, n.server, port)
				n.passes(n.serverPod, "127.0.0.1", port)
			}
			n.passes(n.clientPod, n.server, "15008")
			n.passes(n.serverPod, n.client, "80")
		}
		n.set(n.pod(false))
		n.passes(n.clientPod, n.server, "81")
	})
}

func TestProtectedPodRefusesOnlyInboundPlaintext(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, n *node) {
		n.open()
		n.listen(n.serverPod, "80")
		n.listen(n.serverPod, "15008")
		n.listen(n.clientPod, "80")
		inbound, outbound := n.passes(n.clientPod, n.server, "80"), n.passes(n.serverPod, n.client, "80")
		pod := n.pod(false)
		pod.Protected = true
		n.set(pod)
		if !n.filter.IsProtected(pod) || n.filter.IsStrict(pod) {
			t.Error("the filter does not have the pod as protected")
		}
		n.isDropped(n.clientPod, n.server, "80")
		n.onlyCaller(n.client, true)
		n.isReset(inbound)
		n.passes(n.clientPod, n.server, "15008")
		n.passes(n.host, n.server, "80")
		n.passes(n.serverPod, n.client, "80")
		n.must(echo(outbound))
	})
}

// onlyCaller checks that exactly one caller is recorded, for port 80.
func (n *node) onlyCaller(from string, refused bool) strict.Caller {
	n.t.Helper()
	callers, err := n.filter.Callers()
	if err != nil || len(callers) != 1 || callers[0] != (strict.Caller{Pod: 7, Port: 80, From: netip.MustParseAddr(from), Last: callers[0].Last, Refused: refused}) {
		n.t.Fatalf("the callers are %+v, %v; want %s, refused: %t", callers, err, from, refused)
	}
	return callers[0]
}

// isReset checks that data on an open connection gets no response, and that resetting blocked connections closes it.
func (n *node) isReset(c net.Conn) {
	n.t.Helper()
	resetter, err := harness.AsAgent(func() (*reset.Resetter, error) { return reset.Open(slog.New(slog.DiscardHandler)) })
	n.must(err)
	defer resetter.Close()
	done := make(chan error, 1)
	go func() { done <- echo(c) }()
	rig.Eventually(n.t, timeout, func() error {
		blocked, err := n.filter.TakeBlocked()
		n.must(err)
		n.must(n.host.Do(func() error {
			sockets, err := resetter.Sockets(blocked)
			for _, s := range sockets {
				_, failed := resetter.Reset(s)
				err = errors.Join(err, failed)
			}
			return err
		}))
		if len(done) == 0 {
			return errors.New("the connection hangs")
		}
		return nil
	})
	if err := <-done; !errors.Is(err, unix.ECONNRESET) {
		n.t.Fatalf("the connection is not reset: %v", err)
	}
}

func TestMasqueradedConnectionsAreNotTheNodes(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, n *node) {
		n.run(n.host, "%s -w -t nat -A PREROUTING -p tcp --dport 30080 -j DNAT --to-destination %s", n.iptables, net.JoinHostPort(n.server, "80"))
		n.run(n.host, "%s -w -t nat -A POSTROUTING -s %s -j MASQUERADE", n.iptables, n.client)
		n.open()
		n.listen(n.serverPod, "80")
		old := n.passes(n.clientPod, n.node, "30080")
		n.set(n.pod(true))
		n.isDropped(n.clientPod, n.node, "30080")
		n.onlyCaller(n.node, true)
		n.passes(n.host, n.server, "80")
		n.isReset(old)
	})
}

func TestOpenConnectionsAreRecordedAndThenEnd(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, n *node) {
		n.listen(n.serverPod, "80")
		n.listen(n.clientPod, "80")
		old := n.passes(n.clientPod, n.server, "80")
		allowed := []net.Conn{n.passes(n.host, n.server, "80"), n.passes(n.serverPod, n.client, "80"), n.passes(n.serverPod, n.server, "80")}
		n.open()
		n.set(n.pod(false))
		n.must(echo(old))
		first := n.onlyCaller(n.client, false)
		n.set(n.pod(true))
		n.isReset(old)
		for _, c := range allowed {
			n.must(echo(c))
		}
		if last := n.onlyCaller(n.client, true); !last.Last.After(first.Last) {
			t.Errorf("the last call was at %s, the first at %s", last.Last, first.Last)
		}
	})
}

func TestExtensionHeadersDoNotHideData(t *testing.T) {
	n := newNode(t, ipv6)
	n.open()
	n.listen(n.serverPod, "80")
	c := n.passes(n.clientPod, n.server, "80")
	raw, err := c.(*net.TCPConn).SyscallConn()
	n.must(err)
	const padding = "\x00\x00\x01\x04\x00\x00\x00\x00"
	n.must(raw.Control(func(fd uintptr) {
		n.must(unix.SetsockoptString(int(fd), unix.IPPROTO_IPV6, unix.IPV6_DSTOPTS, padding))
	}))
	n.must(echo(c))
	n.set(n.pod(true))
	_, err = c.Write([]byte{1})
	n.must(err)
	rig.Eventually(t, timeout, func() error {
		if callers, err := n.filter.Callers(); len(callers) != 1 || !callers[0].Refused {
			return fmt.Errorf("the callers are %+v, %v", callers, err)
		}
		return nil
	})
}

// proxy makes an address the only redirected destination.
func (n *node) proxy(to netip.AddrPort) {
	destination := redirection.Destination{Addr: to, Rule: redirection.Rule{Proxy: redirection.AllCallers}}
	_, err := n.redirector.UpdateRules(redirection.Changes{Services: []redirection.Destination{destination}, IsComplete: true})
	n.must(err)
}

func TestConnectionsThatBypassTheSidecarEnd(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, n *node) {
		n.listen(n.clientPod, "80")
		n.listen(n.clientPod, "5432")
		older := n.passes(n.serverPod, n.client, "80")
		n.open()
		newer, database := n.passes(n.serverPod, n.client, "80"), n.passes(n.serverPod, n.client, "5432")
		pod := n.pod(true)
		n.set(pod)
		n.proxy(netip.AddrPortFrom(netip.MustParseAddr(n.client), 80))
		n.must(n.redirector.Allow(pod.Network, uint32(os.Getuid()))) // this process is the sidecar
		n.must(errors.Join(echo(older), echo(newer)))
		n.must(n.redirector.Allow(pod.Network, 15001))
		n.isReset(older)
		n.isReset(newer)
		n.must(echo(database))
	})
}

// With hostUsers: false, a packet program sees another UID for the sidecar than the connect hook does. So it does for a
// thread that changes only its real UID.
func TestOlderConnectionOfASidecarInAUserNamespaceStays(t *testing.T) {
	const sidecarUID = 65536 + 15001
	setUser := func(uid uintptr) error {
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, uid, 0, 0); errno != 0 {
			return errno
		}
		return nil
	}
	inBothFamilies(t, func(t *testing.T, n *node) {
		n.listen(n.clientPod, "80")
		pod, to := n.pod(true), netip.AddrPortFrom(netip.MustParseAddr(n.client), 80)
		n.must(n.redirector.Allow(pod.Network, sidecarUID))
		var ofSidecar net.Conn
		n.must(n.serverPod.Do(func() (err error) {
			if err := setUser(sidecarUID); err != nil {
				return err
			}
			ofSidecar, err = net.DialTimeout("tcp", to.String(), timeout)
			return errors.Join(err, setUser(0))
		}))
		defer ofSidecar.Close()
		ofApplication := n.passes(n.serverPod, n.client, "80")
		n.proxy(to)
		n.open()
		n.set(pod)
		n.must(echo(ofSidecar))
		n.isReset(ofApplication)
	})
}

func TestNextPodAtTheAddressIsNotHarmed(t *testing.T) {
	n := newNode(t, ipv4)
	n.open()
	n.set(n.pod(true))
	n.run(n.host, "ip link delete server")
	n.listen(n.addPod("next", n.server), "80")
	n.passes(n.clientPod, n.server, "80")
}

func TestProgramsStayUntilUninstall(t *testing.T) {
	n := newNode(t, ipv4)
	attached := func(want int) {
		t.Helper()
		rig.Eventually(t, timeout, func() error {
			if got := rig.AttachedPrograms(t, n.cgroup, ebpf.AttachCGroupInetIngress); len(got) != want {
				return fmt.Errorf("attached are %+v; want %d", got, want)
			}
			return nil
		})
	}
	n.open()
	n.listen(n.serverPod, "80")
	n.set(n.pod(true))
	n.filter.Close()
	n.open()
	attached(1)
	n.must(errors.Join(n.filter.Add(nil), n.filter.Check()))
	n.isDropped(n.clientPod, n.server, "80")
	if !n.filter.IsStrict(n.pod(true)) {
		t.Error("the pod of the earlier process is not known")
	}
	_, err := redirect.Uninstall(n.pins, true)
	n.must(err)
	attached(0)
	n.passes(n.clientPod, n.server, "80")
	if n.filter.Check() == nil {
		t.Error("the filter does not notice that it is detached")
	}
}

func TestCalleesAreRemovedAndALateStartIsMarked(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, n *node) {
		callees := func(want int) []strict.Callee {
			t.Helper()
			got, err := n.filter.Callees()
			if err != nil || len(got) != want {
				t.Fatalf("the callees are %+v, %v; want %d", got, err, want)
			}
			return got
		}
		n.open()
		n.set(n.pod(false))
		n.open()
		callees(0)

		n.must(os.Remove(n.pins + "/strict/coverage"))
		n.open()
		if c := callees(1)[0]; c.Pod != 7 || c.To.Port() != 0 {
			t.Errorf("got %+v, want port 0 for pod 7", c)
		}
		n.listen(n.clientPod, "80")
		n.passes(n.serverPod, n.client, "80")
		rig.Eventually(t, timeout, func() error { // a retransmission is recorded again
			all, err := n.filter.Callees()
			n.must(errors.Join(err, n.filter.RemoveCallees(all)))
			if len(all) > 0 {
				return fmt.Errorf("the callees are %+v, want none", all)
			}
			return nil
		})
	})
}
