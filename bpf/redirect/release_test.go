//go:build integration

package redirect_test

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/tools"
)

// The programs of either release can replace each other, preserving numbers, rules, pods and open connections.
func TestProgramsOfTheLatestReleaseShareTheMaps(t *testing.T) {
	source := releasetest.Source(t, tools.LatestRelease, "bpf/redirect")
	released, err := ebpf.LoadCollectionSpec(filepath.Join(source, "redirect_bpfel.o"))
	must(t, err)
	n := newNode(t)
	openReleased := func() *redirect.Redirector {
		r, err := redirect.OpenWith(n.options, func(spec *ebpf.CollectionSpec) { *spec = *released.Copy() })
		must(t, err)
		t.Cleanup(r.Close)
		return r
	}
	r := openReleased()
	plain, strict := n.podWithAllListeners(r), n.podWithAllListeners(r)
	must(t, r.SetTLS(strict.cookie, redirect.TLSPod{Strict: true}))
	setRule(t, r, redirection.Rule{Proxy: redirection.AllCallers, Tunnel: redirection.StrictCallers, KnownGRPC: true})
	number, _ := r.Number(netip.MustParseAddrPort(users))
	s := plain.stream(users)

	for _, step := range []struct {
		open     func() *redirect.Redirector
		listener string
	}{
		{n.open, "routed %s:15004"},
		{openReleased, "sidecar %s:15002"}, // its programs ignore KnownGRPC
		{n.open, "routed %s:15004"},
	} {
		r.Close()
		r = step.open()
		if r.Replaced() || r.Recreated() != 0 {
			t.Errorf("maps replaced: %t, programs attached again: %d", r.Replaced(), r.Recreated())
		}
		same(t, plain.dial(users), fmt.Sprintf(step.listener, number))
		same(t, strict.reaches(users), "tunnel")
		s.lives()
		n.attached(1)
	}
	n.pinned()
}

// The count survives agent restarts, and is removed with the pod.
func TestConnectionsOfEachPodAreCounted(t *testing.T) {
	n := newNode(t)
	r := n.open()
	a, b := n.services(), n.services()
	counted := func(p *pod, want uint64) {
		t.Helper()
		if got, ok := r.Connections(p.cookie); !ok || got != want {
			t.Errorf("%d connections, %t, want %d", got, ok, want)
		}
	}
	if _, ok := r.Connections(a.cookie); ok {
		t.Error("a pod that is not chosen has a count")
	}
	a.allow(r)
	b.allow(r)
	set(t, r, users, users6)
	a.dial(users)
	a.dial(users6)
	a.dial(direct)
	counted(a, 2)
	counted(b, 0)
	r.Close()
	a.dial(users)
	r = n.open()
	a.allow(r)
	counted(a, 3)
	if err := r.Forget(a.cookie); err != nil {
		t.Fatal(err)
	}
	if _, ok := r.Connections(a.cookie); ok {
		t.Error("the count of a pod that has gone stays")
	}
	counted(b, 0)
}

// Without an agent, the sidecar's endpoints go stale, so new connections must no longer be redirected. Redirection
// resumes as soon as an agent starts.
func TestRedirectionEndsWithoutAnAgent(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.services()
	p.allow(r)
	set(t, r, users, users6)
	want, want6 := by(t, r, users), by(t, r, users6)
	age := func(by time.Duration) {
		t.Helper()
		if err := r.RenewedBefore(by); err != nil {
			t.Fatal(err)
		}
	}
	age(2*time.Minute + 50*time.Second)
	same(t, p.dial(users), want)
	same(t, p.dial(users6), want6)
	s := p.stream(users)
	age(3*time.Minute + time.Second)
	same(t, p.dial(users), "direct "+users)
	same(t, p.dial(users6), "direct "+users6)
	s.lives()
	if peer := s.RemoteAddr(); peer.String() != netip.MustParseAddrPort(users).String() {
		t.Errorf("the peer of an old connection is %s", peer)
	}
	if err := r.Renew(); err != nil {
		t.Fatal(err)
	}
	same(t, p.dial(users), want)
	age(4 * time.Minute)
	r.Close()
	same(t, p.dial(users), "direct "+users)
	r = n.open()
	same(t, p.dial(users), want)
}

func TestPodsWithTLSStayRedirected(t *testing.T) {
	n := newNode(t)
	r := n.open()
	permissive, strict := n.services(), n.services()
	set(t, r, users, users6)
	for _, p := range []*pod{permissive, strict} {
		p.allow(r)
		if err := r.SetTLS(p.cookie, redirect.TLSPod{ID: p.cookie, Strict: p == strict}); err != nil {
			t.Fatal(err)
		}
	}
	// The marks survive a restart.
	r.Close()
	r = n.open()
	if err := r.RenewedBefore(3*time.Minute + time.Second); err != nil {
		t.Fatal(err)
	}
	for _, p := range []*pod{permissive, strict} {
		same(t, p.dial(users), by(t, r, users))
		same(t, p.dial(users6), by(t, r, users6))
		p.sidecar.Close()
		same(t, p.dial(direct), "direct "+direct)
	}
	same(t, permissive.dial(users), "direct "+users)
	fails := func(want error, family int, to string, prepare ...func(int) error) {
		t.Helper()
		if err := unix.Connect(strict.socket(family, prepare...).fd, address(family, to)); !errors.Is(err, want) {
			t.Errorf("connect of a strict pod to %s: %v, want %v", to, err, want)
		}
	}
	fails(unix.ECONNREFUSED, unix.AF_INET, users)
	fails(unix.ECONNREFUSED, unix.AF_INET6, users6)
	fails(unix.EPERM, unix.AF_INET, users, func(fd int) error { return unix.BindToDevice(fd, "lo") })
	fails(unix.EPERM, unix.AF_INET6, users6, func(fd int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 1) })
	if err := r.RemoveTLS(strict.cookie); err != nil {
		t.Fatal(err)
	}
	same(t, strict.dial(users), "direct "+users)
}
