//go:build integration

package reset_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// read drains a connection and delivers the final error.
func read(c net.Conn) <-chan error {
	ended := make(chan error, 1)
	go func() {
		_, err := c.Read(make([]byte, 1))
		ended <- err
	}()
	return ended
}

func TestWaitingClientGetsConnectionReset(t *testing.T) {
	for _, test := range []struct {
		name         string
		bridge       bool
		client, peer string
	}{
		{"point-to-point link, IPv4", false, "10.9.0.1", "10.9.1.1"},
		{"point-to-point link, IPv6", false, "2001:db8:9::1", "2001:db8:9:1::1"},
		{"bridge, IPv4", true, "10.9.0.1", "10.9.1.1"},
		{"bridge, IPv6", true, "2001:db8:9::1", "2001:db8:9:1::1"},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := newHost(t)
			if test.bridge {
				h.Bridge(t, "cni0", "10.9.255.1/24")
				t.Cleanup(func() { h.run("ip link delete cni0") })
			}
			h.pod("other0", test.bridge, "10.9.0.2")
			client, lost := h.pod("client0", test.bridge, test.client), h.pod("lost0", false, test.peer)
			h.echo(lost, net.JoinHostPort(test.peer, "80"))
			h.echo(lost, net.JoinHostPort(test.peer, "81"))
			waits, stays := h.dial(client, net.JoinHostPort(test.peer, "80")), h.dial(client, net.JoinHostPort(test.peer, "81"))
			h.silence(test.peer, "lost0")

			ended := read(waits)
			sockets := h.find(test.peer)
			if len(sockets) != 2 {
				t.Fatalf("found %+v, want two sockets", sockets)
			}
			for _, s := range sockets {
				if s.Remote.Port() == 80 && !h.reset(s) {
					t.Fatalf("%+v stays open", s)
				}
			}
			if err := <-ended; !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("the waiting client gets %v, want %v", err, syscall.ECONNRESET)
			}
			h.wake(test.peer, "lost0")
			h.answers(stays)
			if s := h.findOne(test.peer); s.Remote.Port() != 81 {
				t.Errorf("the host still has %+v, want the connection to port 81", s)
			}
		})
	}
}

// The socket knows only the Service's address, so the reset must come from there. A later connection, even from the
// same port, must be load-balanced again by kube-proxy.
func TestConnectionThroughClusterIP(t *testing.T) {
	h := newHost(t)
	client, lost, other := h.pod("client0", false, "10.9.0.1"), h.pod("lost0", false, "10.9.1.1"), h.pod("other0", false, "10.9.1.2")
	h.echo(lost, "10.9.1.1:8080")
	h.echo(other, "10.9.1.2:8080")
	service := func(endpoint string) {
		h.run("iptables -t nat -F PREROUTING")
		h.run("iptables -t nat -A PREROUTING -p tcp -d 10.96.0.10 --dport 80 -j DNAT --to-destination " + endpoint)
	}
	service("10.9.1.1:8080")
	t.Cleanup(func() { h.run("iptables -t nat -F PREROUTING") })
	c := h.dial(client, "10.96.0.10:80")
	h.silence("10.9.1.1", "lost0")

	ended := read(c)
	if s := h.findOne("10.9.1.1"); !h.reset(s) {
		t.Fatalf("%+v stays open", s)
	}
	if err := <-ended; !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the waiting client gets %v, want %v", err, syscall.ECONNRESET)
	}
	service("10.9.1.2:8080")
	port := c.LocalAddr()
	_ = c.Close()
	if err := client.Do(func() error {
		again, err := (&net.Dialer{LocalAddr: port, Timeout: soon}).Dial("tcp", "10.96.0.10:80")
		if err != nil {
			return err
		}
		defer again.Close()
		h.answers(again)
		return nil
	}); err != nil {
		t.Errorf("a new connection from the same port: %v", err)
	}
}

// Some network plugins bypass conntrack.
func TestConnectionThatTheHostDoesNotTrack(t *testing.T) {
	h := newHost(t)
	h.run("iptables -t raw -A PREROUTING -j CT --notrack")
	t.Cleanup(func() { h.run("iptables -t raw -F PREROUTING") })
	client, lost := h.pod("client0", false, "10.9.0.1"), h.pod("lost0", false, "10.9.1.1")
	h.echo(lost, "10.9.1.1:80")
	c := h.dial(client, "10.9.1.1:80")
	h.silence("10.9.1.1", "lost0")
	if sockets := h.find("10.9.1.1"); len(sockets) != 0 {
		t.Fatalf("the host tracks %+v", sockets)
	}
	ended := read(c)
	pod, peer := c.LocalAddr().(*net.TCPAddr).AddrPort(), c.RemoteAddr().(*net.TCPAddr).AddrPort()
	if s := h.findOne("10.9.1.1", reset.Connection{Pod: pod, Remote: peer, Peer: peer}); !h.reset(s) {
		t.Fatalf("%+v stays open", s)
	}
	if err := <-ended; !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the waiting client gets %v, want %v", err, syscall.ECONNRESET)
	}
}

func TestConnectingClientIsRefused(t *testing.T) {
	h := newHost(t)
	client := h.pod("client0", false, "10.9.0.1")
	h.pod("lost0", false, "10.9.1.1")
	h.silence("10.9.1.1", "lost0")
	dialled := make(chan error, 1)
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	go func() {
		c, err := client.Dial(ctx, "tcp", "10.9.1.1:80")
		if err == nil {
			c.Close()
		}
		dialled <- err
	}()
	rig.Eventually(t, soon, func() error {
		if n := len(h.find("10.9.1.1")); n != 1 {
			return fmt.Errorf("there are %d sockets, want one", n)
		}
		return nil
	})
	if s := h.findOne("10.9.1.1"); !h.reset(s) {
		t.Fatalf("%+v stays open", s)
	}
	if err := <-dialled; !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("the connecting client gets %v, want %v", err, syscall.ECONNREFUSED)
	}
}

func TestConnectionThatHasReceivedMeanwhileStaysOpen(t *testing.T) {
	h := newHost(t)
	client, server := h.pod("client0", false, "10.9.0.1"), h.pod("server0", false, "10.9.1.1")
	h.echo(server, "10.9.1.1:80")
	c := h.dial(client, "10.9.1.1:80")
	s := h.findOne("10.9.1.1")
	h.answers(c)
	if h.reset(s) {
		t.Errorf("%+v is closed", s)
	}
	h.answers(c)
}

func TestMissingCapabilityIsNamed(t *testing.T) {
	for want, capabilities := range map[string][]int{
		"CAP_BPF is missing":                    {unix.CAP_NET_ADMIN},
		"CAP_NET_ADMIN is missing":              {unix.CAP_BPF},
		"CAP_BPF and CAP_NET_ADMIN are missing": nil,
	} {
		err := withCapabilities(capabilities, func() error {
			r, err := reset.Open(slog.New(slog.DiscardHandler))
			if err == nil {
				r.Close()
			}
			return err
		})
		if err == nil || err.Error() != want {
			t.Errorf("with capabilities %v: %v, want %s", capabilities, err, want)
		}
	}
}

// BenchmarkReset measures the time to find the connections to an unreachable node in a busy conntrack table, and to
// reset one.
func BenchmarkReset(b *testing.B) {
	h := newHost(b)
	client, server := h.pod("client0", false, "10.9.0.1"), h.pod("server0", false, "10.9.1.1")
	h.echo(server, "10.9.1.1:80")
	h.track(50_000)
	var finding, resetting time.Duration
	for b.Loop() {
		c := h.dial(client, "10.9.1.1:80")
		began := time.Now()
		sockets, err := h.resetter.Find(func(c *reset.Connection) bool { return c.Peer.Port() == 80 && c.Pod.Port() != 1 }, nil)
		found := time.Now()
		if err != nil || len(sockets) != 1 {
			b.Fatalf("found %+v, %v", sockets, err)
		}
		if closed, err := h.resetter.Reset(sockets[0]); err != nil || !closed {
			b.Fatalf("closed %t, %v", closed, err)
		}
		finding, resetting = finding+found.Sub(began), resetting+time.Since(found)
		_ = c.Close()
	}
	b.ReportMetric(float64(finding.Microseconds())/float64(b.N), "µs/find")
	b.ReportMetric(float64(resetting.Microseconds())/float64(b.N), "µs/reset")
}
