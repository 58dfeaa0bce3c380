//go:build integration

package redirect_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
)

func TestRefusalsLastOnlyWhileTheAgentRenewsThem(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.podWithAllListeners(r)
	setRule(t, r, redirection.Rule{Proxy: redirection.AllCallers})
	both := []netip.AddrPort{netip.MustParseAddrPort(users), netip.MustParseAddrPort(users6)}
	expect := func(when, want string) {
		t.Helper()
		for _, to := range []string{users, users6} {
			if got := p.reaches(to); got != want {
				t.Errorf("%s: %s: got %s, want %s", when, to, got, want)
			}
		}
	}
	for _, step := range []struct {
		name string
		end  func()
	}{
		{"withdrawn", func() { must(t, r.SetRefused(nil, time.Hour)) }},
		{"expired", func() { must(t, r.SetRefused(both, -time.Second)) }},
		{"new agent", func() { r.Close(); r = n.open() }},
		{"agent exited", func() { must(t, r.Exit()) }},
	} {
		must(t, r.SetRefused(both, time.Hour))
		expect("before "+step.name, "refused")
		step.end()
		expect(step.name, "sidecar")
	}
}

func TestRedirectedDestinationsAreRefusedFirst(t *testing.T) {
	r := newNode(t).open()
	list := destinations(0, 65536+100)
	if _, err := setDestinations(r, list[:10]); err != nil {
		t.Fatal(err)
	}
	must(t, r.SetRefused(list, time.Hour))
	if !r.Refuses(list[0]) || r.Refuses(list[10]) {
		t.Errorf("refuses a redirected destination: %t, another: %t", r.Refuses(list[0]), r.Refuses(list[10]))
	}
}
