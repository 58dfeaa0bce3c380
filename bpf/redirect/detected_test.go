//go:build integration

package redirect_test

import (
	"net/netip"
	"testing"

	"github.com/fingerpost/fingerpost/internal/redirection"
)

func TestDetectedPortIsProxiedOnlyForItsPods(t *testing.T) {
	n := newNode(t)
	r := n.open()
	listed, other := n.podWithAllListeners(r), n.podWithAllListeners(r)
	fallsBack := redirection.Sidecar{FallsBack: true}
	must(t, r.SetSidecar(listed.cookie, fallsBack))
	must(t, r.SetSidecar(other.cookie, fallsBack))
	both := []netip.AddrPort{netip.MustParseAddrPort(users), netip.MustParseAddrPort(users6)}
	check := func(step string, p *pod, want redirection.Path) {
		t.Helper()
		listener := map[redirection.Path]string{redirection.Direct: "direct", redirection.Proxied: "sidecar"}[want]
		for _, to := range both {
			if got, predicted := p.reaches(to.String()), r.Path(p.cookie, to); got != listener || predicted != want {
				t.Errorf("%s: a connection to %s reaches %s, and is predicted as %s; want %s", step, to, got, predicted, want)
			}
		}
	}
	must(t, r.SetDetected(listed.cookie, both))
	check("without a rule", listed, redirection.Direct)
	setRule(t, r, redirection.Rule{Detected: true})
	check("detected for all", other, redirection.Proxied)
	setRule(t, r, redirection.Rule{DetectedForSome: true})
	check("listed", listed, redirection.Proxied)
	check("not listed", other, redirection.Direct)

	r.Close()
	r = n.open()
	check("after a restart", listed, redirection.Proxied)
	must(t, r.SetDetected(listed.cookie, nil))
	check("removed after a restart", listed, redirection.Direct)

	must(t, r.SetDetected(listed.cookie, both))
	must(t, r.SetSidecar(listed.cookie, current))
	check("a sidecar that cannot fall back", listed, redirection.Direct)
	must(t, r.Forget(listed.cookie))
	listed.allow(r)
	must(t, r.SetSidecar(listed.cookie, fallsBack))
	check("forgotten", listed, redirection.Direct)
}
