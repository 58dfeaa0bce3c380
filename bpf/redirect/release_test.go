//go:build integration

package redirect_test

import (
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/redirect"
)

// firstRelease attaches the v0.1.0 programs (testdata/first-release.o) the way that agent did: it reuses compatible
// pinned maps and replaces the program of each pinned link. It returns the maps.
func (n *node) firstRelease() map[string]*ebpf.Map {
	n.t.Helper()
	fatal := func(err error) {
		n.t.Helper()
		if err != nil {
			n.t.Fatal(err)
		}
	}
	spec, err := ebpf.LoadCollectionSpec("testdata/first-release.o")
	fatal(err)
	if err := os.Mkdir(n.options.Dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		n.t.Fatal(err)
	}
	kept := map[string]*ebpf.Map{}
	pins := []string{"pods", "destinations", "numbers", "cursor", "counters"}
	for _, name := range pins {
		m, err := ebpf.LoadPinnedMap(filepath.Join(n.options.Dir, name), nil)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		fatal(err)
		defer m.Close()
		if err := spec.Maps[name].Compatible(m); err != nil {
			n.t.Errorf("v0.1.0 replaces the map %s: %v", name, err)
		}
		kept[name] = m
	}
	// As full root: with the agent's capabilities, Linux 6.1 rejects these programs.
	coll, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{MapReplacements: kept})
	fatal(err)
	n.t.Cleanup(coll.Close)
	for name, at := range redirect.Programs() {
		if coll.Programs[name] == nil {
			continue // v0.1.0 has no such program, and ignores the pin
		}
		path := filepath.Join(n.options.Dir, name)
		l, err := link.LoadPinnedLink(path, nil)
		if errors.Is(err, fs.ErrNotExist) {
			l, err = link.AttachCgroup(link.CgroupOptions{Path: n.options.Cgroup, Attach: at, Program: coll.Programs[name]})
			fatal(err)
			fatal(l.Pin(path))
		} else {
			fatal(err)
			fatal(l.Update(coll.Programs[name]))
		}
		fatal(l.Close())
	}
	for _, name := range pins {
		if kept[name] == nil {
			fatal(coll.Maps[name].Pin(filepath.Join(n.options.Dir, name)))
		}
	}
	return coll.Maps
}

// Agents of either release can replace each other, preserving numbers, redirected pods and open connections.
func TestUpgradeFromTheFirstReleaseAndBack(t *testing.T) {
	n := newNode(t)
	p := n.services()
	maps := n.firstRelease()
	if err := maps["pods"].Put(p.cookie, uint32(15001)); err != nil {
		t.Fatal(err)
	}
	r := n.open()
	if r.Replaced() || r.Recreated() != 0 {
		t.Errorf("maps replaced: %t, programs made anew: %d", r.Replaced(), r.Recreated())
	}
	set(t, r, users)
	want := by(t, r, users)
	s := p.stream(users)
	if count, ok := r.Connections(p.cookie); ok {
		t.Errorf("%d connections of a pod whose first ones were not counted", count)
	}
	another := n.services()
	another.allow(r)
	same(t, another.dial(users), want)
	r.Close()

	n.firstRelease()
	n.attached(1)
	same(t, p.dial(users), want)
	same(t, another.dial(users), want)
	s.lives()
	if err := maps["pods"].Delete(another.cookie); err != nil { // the pod was deleted
		t.Fatal(err)
	}

	r = n.open()
	if r.Replaced() || r.Recreated() != 0 {
		t.Errorf("the second time maps replaced: %t, programs made anew: %d", r.Replaced(), r.Recreated())
	}
	same(t, p.dial(users), want)
	s.lives()
	if _, ok := r.Connections(another.cookie); ok {
		t.Error("the count of a pod that ended stays")
	}
	n.attached(1)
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
	// The marks survive a rollback.
	r.Close()
	n.firstRelease()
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
