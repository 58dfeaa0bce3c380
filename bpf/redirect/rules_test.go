//go:build integration

package redirect_test

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

var current = redirection.Sidecar{Tunnels: true}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// podWithAllListeners returns a redirected pod whose sidecar listens on all three ports.
func (n *node) podWithAllListeners(r *redirect.Redirector) *pod {
	p := n.services()
	p.listen("0.0.0.0:15003", "tunnel")
	p.listen("0.0.0.0:15004", "routed")
	p.allow(r)
	must(n.t, r.SetSidecar(p.cookie, current))
	return p
}

func setRule(t testing.TB, r *redirect.Redirector, rule redirection.Rule) {
	t.Helper()
	_, err := r.UpdateRules(redirection.Changes{IsComplete: true, Services: []redirection.Destination{
		{Addr: netip.MustParseAddrPort(users), Rule: rule}, {Addr: netip.MustParseAddrPort(users6), Rule: rule},
	}})
	must(t, err)
}

// reaches returns the name of the listener that accepts a connection, or "refused".
func (p *pod) reaches(to string) string {
	p.t.Helper()
	family := unix.AF_INET
	if to == users6 {
		family = unix.AF_INET6
	}
	s := p.socket(family)
	defer s.close()
	if err := unix.Connect(s.fd, address(family, to)); errors.Is(err, unix.ECONNREFUSED) {
		return "refused"
	} else if err != nil || s.peer() != netip.MustParseAddrPort(to) {
		p.t.Fatalf("connect to %s: %v", to, err)
	}
	name, _, _ := strings.Cut(s.line(), " ")
	return name
}

func TestKernelAppliesRulesLikeTheirGoModel(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.podWithAllListeners(r)
	listeners := map[redirection.Path]string{
		redirection.Direct: "direct", redirection.Proxied: "sidecar", redirection.Tunneled: "tunnel", redirection.Refused: "refused",
	}
	var rules []redirection.Rule
	for tunnel := range redirection.AllCallers {
		for other := range redirection.AllCallers + 1 {
			rules = append(rules,
				redirection.Rule{Tunnel: tunnel, Proxy: other}, redirection.Rule{Tunnel: tunnel, Refuse: other},
				redirection.Rule{Tunnel: tunnel, Proxy: other, NeedsDetection: true},
				redirection.Rule{Tunnel: tunnel, Proxy: other, Routed: true},
				redirection.Rule{Tunnel: tunnel, Proxy: other, KnownGRPC: true},
				redirection.Rule{Tunnel: tunnel, Proxy: other, KnownGRPC: true, Routed: true})
		}
	}
	for caller := redirection.StrictCallers; caller <= redirection.AllCallers; caller++ {
		must(t, r.SetTLS(p.cookie, redirect.TLSPod{Strict: caller == redirection.StrictCallers}))
		if caller == redirection.AllCallers {
			must(t, r.RemoveTLS(p.cookie))
		}
		for _, sidecar := range []redirection.Sidecar{{}, {FallsBack: true}, current} {
			sidecar.Uncertified = caller == redirection.TLSCallers
			must(t, r.SetSidecar(p.cookie, sidecar))
			for _, rule := range rules {
				setRule(t, r, rule)
				path := rule.Path(caller, sidecar)
				for responds, lifetime := range map[bool]time.Duration{true: time.Hour, false: -time.Second} {
					must(t, r.SetRefused(nil, lifetime))
					want := listeners[path]
					mustFallBack := sidecar.FallsBack && !responds
					if path == redirection.Proxied && (rule.Routed || rule.KnownGRPC && !mustFallBack) {
						want = "routed"
					}
					for _, to := range []string{users, users6} {
						if got, told := p.reaches(to), r.Path(p.cookie, netip.MustParseAddrPort(to)); got != want || told != path {
							t.Errorf("caller %d with %+v, %+v, agent responds: %t, to %s: reaches %s and is reported as %s, want %s",
								caller, sidecar, rule, responds, to, got, told, want)
						}
					}
				}
			}
		}
	}
}

func TestKnownGRPCPortOutlivesTheAgentAndFallsBackWhenItExits(t *testing.T) {
	n := newNode(t)
	r := n.open()
	fallsBack, waits := n.podWithAllListeners(r), n.podWithAllListeners(r)
	must(t, r.SetSidecar(fallsBack.cookie, redirection.Sidecar{FallsBack: true}))
	rule := redirection.Rule{Proxy: redirection.AllCallers, KnownGRPC: true}
	setRule(t, r, rule)
	r.Close()
	r = n.open()
	if got := r.Rule(netip.MustParseAddrPort(users)); got != rule {
		t.Errorf("the next agent reads %+v, want %+v", got, rule)
	}
	must(t, r.SetRefused(nil, time.Hour))
	same(t, fallsBack.reaches(users), "routed")
	must(t, r.Exit())
	same(t, fallsBack.reaches(users), "sidecar")
	same(t, waits.reaches(users), "routed")
}

func TestNoRuleAppliesToAPodsOwnAddresses(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.podWithAllListeners(r)
	must(t, r.SetTLS(p.cookie, redirect.TLSPod{Strict: true}))
	setRule(t, r, redirection.Rule{Tunnel: redirection.TLSCallers})
	v4, v6 := netip.MustParseAddrPort(users), netip.MustParseAddrPort(users6)
	for _, own := range [][2]netip.Addr{
		{v4.Addr(), v6.Addr()}, {v6.Addr(), v4.Addr()}, {v4.Addr().Next(), v6.Addr().Next()}, {v4.Addr()}, {v6.Addr()}, {},
	} {
		must(t, r.SetSidecar(p.cookie, redirection.Sidecar{Tunnels: true, PodAddrs: own}))
		r.Close()
		r = n.open() // the addresses outlive the agent
		for _, to := range []netip.AddrPort{v4, v6} {
			want, path := "tunnel", redirection.Tunneled
			if slices.Contains(own[:], to.Addr()) {
				want, path = "direct", redirection.Direct
			}
			if got, told := p.reaches(to.String()), r.Path(p.cookie, to); got != want || told != path {
				t.Errorf("from %v to %s: reaches %s and is reported as %s, want %s", own, to, got, told, want)
			}
		}
	}
}

func TestPermissivePodsBypassTunnelsAsSoonAsTheAgentExits(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.podWithAllListeners(r)
	must(t, r.SetTLS(p.cookie, redirect.TLSPod{}))
	setRule(t, r, redirection.Rule{Tunnel: redirection.CapableCallers})
	r.Close() // as in a handover
	same(t, p.reaches(users), "tunnel")
	r = n.open()
	same(t, p.reaches(users), "tunnel")
	must(t, r.Exit())
	same(t, p.reaches(users), "direct")
	setRule(t, r, redirection.Rule{Tunnel: redirection.TLSCallers})
	same(t, p.reaches(users), "tunnel")
}

func TestSidecarWithOnlyItsFirstListenerIsProxiedOrFailsClosed(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.services()
	p.allow(r)
	must(t, r.SetSidecar(p.cookie, current))
	for _, strict := range []bool{false, true} {
		must(t, r.SetTLS(p.cookie, redirect.TLSPod{Strict: strict}))
		setRule(t, r, redirection.Rule{Tunnel: redirection.TLSCallers, Proxy: redirection.TLSCallers, Routed: true})
		same(t, p.reaches(users), "sidecar")
		setRule(t, r, redirection.Rule{Tunnel: redirection.TLSCallers})
		same(t, p.reaches(users), map[bool]string{false: "direct", true: "refused"}[strict])
	}
}
