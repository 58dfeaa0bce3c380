//go:build integration

package reset_test

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

var families = map[string]struct{ client, server string }{
	"IPv4": {"10.9.0.1", "10.9.1.1"},
	"IPv6": {"2001:db8:9::1", "2001:db8:9:1::1"},
}

// asAgent runs f with the agent's capabilities.
func (h *host) asAgent(f func() error) {
	h.t.Helper()
	if err := withCapabilities([]int{unix.CAP_BPF, unix.CAP_NET_ADMIN}, f); err != nil {
		h.t.Fatal(err)
	}
}

func (h *host) search(from netip.Addr, to netip.AddrPort) (found []reset.Connection) {
	h.t.Helper()
	h.asAgent(func() (err error) {
		found, err = h.resetter.Search(func(yield func(netip.Addr, netip.AddrPort) bool) { yield(from, to) })
		return err
	})
	return found
}

func TestSearchFindsEveryLocalPort(t *testing.T) {
	for name, f := range families {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			h.pod("other0", false, "10.9.0.2")
			client, server := h.pod("client0", false, f.client), h.pod("server0", false, f.server)
			from, to := netip.MustParseAddr(f.client), netip.AddrPortFrom(netip.MustParseAddr(f.server), 80)
			h.echo(server, to.String())
			h.echo(server, net.JoinHostPort(f.server, "81"))
			h.echo(client, ":40000") // a listener is no connection
			var want []reset.Connection
			for _, port := range []uint16{32768, 32769, 34817, 34818, 60999} {
				c := reset.Connection{Pod: netip.AddrPortFrom(from, port), Remote: to, Peer: to}
				err := client.Do(func() error {
					conn, err := net.DialTCP("tcp", net.TCPAddrFromAddrPort(c.Pod), net.TCPAddrFromAddrPort(to))
					if err == nil {
						t.Cleanup(func() { conn.Close() })
					}
					return err
				})
				if err != nil {
					t.Fatal(err)
				}
				want = append(want, c)
			}
			h.dial(client, net.JoinHostPort(f.server, "81"))
			if got := h.search(from, to); !slices.Equal(got, want) {
				t.Errorf("found %v, want %v", got, want)
			}
			if got := h.search(netip.MustParseAddr("10.9.0.2"), to); len(got) > 0 {
				t.Errorf("found %v in another pod", got)
			}
		})
	}
}

func (h *host) probe(s reset.Socket) (expectsResponse bool) {
	h.t.Helper()
	h.asAgent(func() (err error) {
		expectsResponse, err = h.resetter.Probe(s)
		return err
	})
	return expectsResponse
}

func TestLivePeerRespondsToAProbe(t *testing.T) {
	for name, f := range families {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			client, server := h.pod("client0", false, f.client), h.pod("server0", false, f.server)
			h.echo(server, net.JoinHostPort(f.server, "80"))
			c := h.dial(client, net.JoinHostPort(f.server, "80"))
			if err := c.(*net.TCPConn).SetKeepAlive(false); err != nil {
				t.Fatal(err)
			}
			before := h.findOne(f.server)
			if !h.probe(before) {
				t.Fatal("no probe was sent")
			}
			rig.Eventually(t, soon, func() error {
				if h.findOne(f.server).Segments == before.Segments {
					return errors.New("the peer has not responded")
				}
				return nil
			})
			h.answers(c)
		})
	}
}

func TestPodOnABridgeIsProbedOnlyByItsOwnData(t *testing.T) {
	h := newHost(t)
	h.Bridge(t, "cni0", "10.9.255.1/24")
	t.Cleanup(func() { h.run("ip link delete cni0") })
	client, server := h.pod("client0", true, "10.9.0.1"), h.pod("server0", false, "10.9.1.1")
	h.echo(server, "10.9.1.1:80")
	c := h.dial(client, "10.9.1.1:80")
	h.silence("10.9.1.1", "server0")
	if h.probe(h.findOne("10.9.1.1")) {
		t.Error("an idle connection expects a response")
	}
	if _, err := c.Write([]byte{1}); err != nil {
		t.Fatal(err)
	}
	if !h.probe(h.findOne("10.9.1.1")) {
		t.Error("a connection with unacknowledged data expects no response")
	}
}

// BenchmarkSearch measures the search for one pod's connections to one destination.
func BenchmarkSearch(b *testing.B) {
	h := newHost(b)
	h.pod("client0", false, "10.9.0.1")
	_, err := h.resetter.Search(func(yield func(netip.Addr, netip.AddrPort) bool) {
		for b.Loop() {
			yield(netip.MustParseAddr("10.9.0.1"), netip.MustParseAddrPort("10.9.1.1:80"))
		}
	})
	if err != nil {
		b.Fatal(err)
	}
}
