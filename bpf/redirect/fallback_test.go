//go:build integration

package redirect_test

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// fallBack connects as a user to the original destination of a number, and returns the greeting or "refused".
func (p *pod) fallBack(r *redirect.Redirector, uid uintptr, to string) string {
	p.t.Helper()
	number, _ := r.Number(netip.MustParseAddrPort(to))
	family := unix.AF_INET
	if to == users6 {
		family, number = unix.AF_INET6, netip.AddrFrom16(number.As16())
	}
	s := p.socket(family)
	defer s.close()
	err := s.connectAs(uid, address(family, netip.AddrPortFrom(number, redirection.OriginalPort).String()))
	if errors.Is(err, unix.ECONNREFUSED) {
		return "refused"
	}
	must(p.t, err)
	return s.line()
}

func TestOnlyASidecarWithoutTLSReachesTheOriginalDestination(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.podWithAllListeners(r)
	set(t, r, users, users6)
	for _, to := range []string{users, users6} {
		same(t, p.fallBack(r, 15001, to), "direct "+to)
		same(t, p.fallBack(r, 0, to), "refused")
		must(t, r.SetTLS(p.cookie, redirect.TLSPod{}))
		same(t, p.fallBack(r, 15001, to), "refused")
		must(t, r.RemoveTLS(p.cookie))
	}
}

func TestSidecarThatFallsBackStaysRedirectedWithoutAnAgent(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.podWithAllListeners(r)
	set(t, r, users)
	must(t, errors.Join(r.Exit(), r.RenewedBefore(181*time.Second)))
	same(t, p.reaches(users), "direct")
	must(t, r.SetSidecar(p.cookie, redirection.Sidecar{FallsBack: true}))
	same(t, p.reaches(users), "sidecar")
}

func TestNoConnectionSkipsTheRulesOfAMember(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.podWithAllListeners(r)
	must(t, errors.Join(r.SetSidecar(p.cookie, redirection.Sidecar{FallsBack: true}), r.Exit()))
	setRule(t, r, redirection.Rule{Headless: true})
	same(t, p.reaches(users), "direct")

	setRule(t, r, redirection.Rule{Headless: true, HasRules: true})
	same(t, p.reaches(users), "routed")
	same(t, p.fallBack(r, 15001, users), "refused")
	rig.Until(t, time.Minute, "the failed pod is proxied again", func() bool {
		path := p.reaches(users)
		if path == "direct" {
			t.Fatal("a connection to a failed pod has skipped its rules")
		}
		return path == "routed"
	})
}
