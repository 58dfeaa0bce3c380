//go:build integration

package redirect_test

import (
	"net"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

var podAddrs = [2]netip.Addr{netip.MustParseAddr("10.244.0.7"), netip.MustParseAddr("fd00:244::7")}

func (n *node) podWithTLS(r *redirect.Redirector) *pod {
	p := n.pod(podAddrs[0].String(), podAddrs[1].String())
	p.allow(r)
	must(n.t, r.SetSidecar(p.cookie, redirection.Sidecar{Tunnels: true, PodAddrs: podAddrs}))
	must(n.t, r.SetTLS(p.cookie, redirect.TLSPod{}))
	return p
}

// sourceOf connects as a user, and returns the connection's real source address.
func (p *pod) sourceOf(uid uintptr, to netip.AddrPort) netip.Addr {
	p.t.Helper()
	family := unix.AF_INET6
	if to.Addr().Is4() {
		family = unix.AF_INET
	}
	s := p.socket(family)
	must(p.t, s.connectAs(uid, address(family, to.String())))
	source, err := unix.Getsockname(s.fd)
	must(p.t, err)
	return addrPort(source).Addr()
}

func TestOnlyTheHopToTheApplicationHasALoopbackSource(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.podWithTLS(r)
	for _, addr := range podAddrs {
		app, sidecar := netip.AddrPortFrom(addr, 5432), netip.AddrPortFrom(addr, 15008)
		p.listen(app.String(), "application")
		p.listen(sidecar.String(), "sidecar")
		if source := p.sourceOf(15001, app); !source.IsLoopback() {
			t.Errorf("the sidecar connects from %s, whose ports Linux does not reuse", source)
		}
		same(t, p.sourceOf(0, app).String(), addr.String())
		same(t, p.sourceOf(15001, sidecar).String(), addr.String())
		must(t, r.RemoveTLS(p.cookie))
		same(t, p.sourceOf(15001, app).String(), addr.String())
		must(t, r.SetTLS(p.cookie, redirect.TLSPod{}))
	}
}

// An uninstallation leaves the connect programs on sidecars, but removes the programs that hide the loopback source.
func TestHopHasNoLoopbackSourceAfterAnUninstall(t *testing.T) {
	n := newNode(t)
	p := n.podWithTLS(n.open())
	app := netip.AddrPortFrom(podAddrs[0], 5432)
	p.listen(app.String(), "application")
	if source := p.sourceOf(15001, app); !source.IsLoopback() {
		t.Fatalf("before the uninstallation, the sidecar connects from %s", source)
	}
	_, err := redirect.KeepPlaintextSidecars(n.options.Dir)
	must(t, err)
	same(t, p.sourceOf(15001, app).String(), podAddrs[0].String())
}

func TestApplicationSeesThePodsAddressAsItsPeerEvenAfterARestart(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.podWithTLS(r)
	var checks []func()
	for _, multipath := range []bool{false, true} {
		for _, to := range append(podAddrs[:], netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()) {
			for _, bound := range []netip.Addr{to, netip.IPv6Unspecified()} {
				var config net.ListenConfig
				config.SetMultipathTCP(multipath)
				var l net.Listener
				p.do(func() (err error) {
					l, err = config.Listen(t.Context(), "tcp", netip.AddrPortFrom(bound, 0).String())
					return err
				})
				t.Cleanup(func() { l.Close() })
				p.sourceOf(15001, netip.AddrPortFrom(to, l.Addr().(*net.TCPAddr).AddrPort().Port()))
				checks = append(checks, func() {
					conn, err := l.Accept()
					must(t, err)
					defer conn.Close()
					if peer := conn.RemoteAddr().(*net.TCPAddr).IP; peer.String() != to.String() {
						t.Errorf("a server on %s (MPTCP: %t) sees %s, want %s", bound, multipath, peer, to)
					}
				})
			}
		}
	}
	must(t, r.Forget(p.cookie))
	r.Close()
	n.open()
	for _, check := range checks {
		check()
	}
}
