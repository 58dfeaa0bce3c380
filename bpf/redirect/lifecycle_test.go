//go:build integration

package redirect_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// attached checks that each program is attached n times to the cgroup.
func (n *node) attached(times int) {
	n.t.Helper()
	programs := map[ebpf.AttachType]int{}
	for _, at := range redirect.Programs() {
		programs[at]++
	}
	for name, at := range redirect.Programs() {
		// The kernel detaches closed links with a delay.
		rig.Until(n.t, soon, fmt.Sprintf("%s is attached %d times", name, times), func() bool {
			return len(rig.AttachedPrograms(n.t, n.options.Cgroup, at)) == times*programs[at]
		})
	}
}

// pinned checks that exactly the links and maps are pinned.
func (n *node) pinned() {
	n.t.Helper()
	var want []string
	for name := range redirect.Programs() {
		want = append(want, name)
	}
	want = append(want, redirect.Maps()...)
	slices.Sort(want)
	entries, err := os.ReadDir(n.options.Dir)
	if err != nil {
		n.t.Fatal(err)
	}
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if !slices.Equal(got, want) {
		n.t.Errorf("pins %q, want %q", got, want)
	}
}

// stream is a redirected connection on which the other end writes lines.
type stream struct {
	t testing.TB
	net.Conn
	said int
}

func (p *pod) stream(to string) *stream {
	p.t.Helper()
	var c net.Conn
	p.do(func() (err error) { c, err = net.Dial("tcp", to); return err })
	p.t.Cleanup(func() { c.Close() })
	s := &stream{t: p.t, Conn: c}
	if got := s.read(); !strings.HasPrefix(got, "sidecar ") {
		p.t.Fatalf("a stream to %s arrived at %q", to, got)
	}
	return s
}

func (s *stream) read() string {
	s.t.Helper()
	var line []byte
	for b := make([]byte, 1); ; {
		if err := s.SetReadDeadline(time.Now().Add(soon)); err != nil {
			s.t.Fatal(err)
		}
		if _, err := io.ReadFull(s, b); err != nil {
			s.t.Fatalf("after %q: %v", line, err)
		}
		if b[0] == '\n' {
			return string(line)
		}
		line = append(line, b[0])
	}
}

// lives checks that the connection is open.
func (s *stream) lives() {
	s.t.Helper()
	s.said++
	line := fmt.Sprint("line ", s.said)
	if _, err := fmt.Fprintln(s, line); err != nil {
		s.t.Fatal(err)
	}
	if got := s.read(); got != line {
		s.t.Errorf("the stream says %q, want %q", got, line)
	}
}

// kmesh-net/kmesh#774: each program was attached twice after a restart. cilium/cilium#6122:
// connections were reset.
func TestRestart(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.services()
	p.allow(r)
	set(t, r, users, users6)
	want, want6 := by(t, r, users), by(t, r, users6)
	s, series := p.stream(users), r.Series()
	for range 3 {
		r.Close()
		same(t, p.dial(users), want)
		s.lives()
		r = n.open()
		same(t, p.dial(users), want)
		same(t, p.dial(users6), want6)
		set(t, r, canary, users, users6)
		same(t, by(t, r, users), want)
		s.lives()
		n.attached(1)
		n.pinned()
		if r.Recreated() != 0 || r.Replaced() || r.Series() != series {
			t.Errorf("%d links were made anew, maps replaced: %t, series %d after %d", r.Recreated(), r.Replaced(), r.Series(), series)
		}
	}
	if c, err := r.Counters(); err != nil || c["redirected4"] != 7 {
		t.Errorf("counters began anew: %v, %v", c, err)
	}
}

// kmesh-net/kmesh#951: an upgrade with other maps led to a crash loop. Maps must be replaced by
// copies while connections are opened.
func TestUpgradeThatChangesMaps(t *testing.T) {
	for name, change := range map[string]func(*ebpf.CollectionSpec){
		"all sizes": func(spec *ebpf.CollectionSpec) {
			for _, name := range []string{"pods", "destinations", "numbers"} {
				spec.Maps[name].MaxEntries = 1000
			}
		},
		"one size":        func(spec *ebpf.CollectionSpec) { spec.Maps["destinations"].MaxEntries = 1000 },
		"flags of one":    func(spec *ebpf.CollectionSpec) { spec.Maps["numbers"].Flags = 0 },
		"fewer, and more": func(spec *ebpf.CollectionSpec) { spec.Maps["numbers"].MaxEntries = 1 << 20 },
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			old, err := redirect.OpenWith(n.options, change)
			if err != nil {
				t.Fatal(err)
			}
			p := n.services()
			p.allow(old)
			set(t, old, users, canary, users6)
			set(t, old, users, users6) // canary is removed and keeps its number
			want, want6 := by(t, old, users), by(t, old, users6)
			gone, _ := old.Number(netip.MustParseAddrPort(users))
			s := p.stream(users)
			old.Close()
			var calls atomic.Int64
			stop, done := make(chan struct{}), make(chan error, 1)
			go func() {
				done <- p.Do(func() error {
					for {
						select {
						case <-stop:
							return nil
						default:
						}
						c, err := net.Dial("tcp", users)
						if err != nil {
							return err
						}
						var line [64]byte
						k, err := c.Read(line[:])
						c.Close()
						if err != nil || string(line[:k]) != want+"\n" || c.RemoteAddr().String() != users {
							return fmt.Errorf("arrived at %q as %s: %w", line[:k], c.RemoteAddr(), err)
						}
						calls.Add(1)
					}
				})
			}()
			rig.Until(t, soon, "the first call", func() bool { return calls.Load() > 0 })
			r := n.open()
			before := calls.Load()
			rig.Until(t, soon, "calls after the upgrade", func() bool { return calls.Load() > before+10 })
			close(stop)
			if err := <-done; err != nil {
				t.Error(err)
			}
			s.lives()
			if !r.Replaced() || r.Recreated() != 0 {
				t.Errorf("replaced: %t, made anew: %d", r.Replaced(), r.Recreated())
			}
			same(t, by(t, r, users), want)
			same(t, p.dial(users6), want6)
			set(t, r, users, canary, users6)
			same(t, by(t, r, users), want)
			if number, ok := r.Destination(gone); !ok || number.String() != users {
				t.Errorf("%s is the number of %s", gone, number)
			}
			n.attached(1)
			n.pinned()
			r.Close()
			r = n.open()
			if r.Replaced() {
				t.Error("maps were replaced twice")
			}
			same(t, p.dial(users), want)
		})
	}
}

// If the old maps cannot be read, numbering starts at a random value.
func TestUpgradeThatCannotReadTheOldMaps(t *testing.T) {
	n := newNode(t)
	if err := os.MkdirAll(n.options.Dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, size := range map[string][2]uint32{"numbers": {4, 4}, "destinations": {20, 4}} {
		m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: size[0], ValueSize: size[1], MaxEntries: 10})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(m.Put(make([]byte, size[0]), make([]byte, 4)), m.Pin(filepath.Join(n.options.Dir, name))); err != nil {
			t.Fatal(err)
		}
		m.Close()
	}
	r := n.open()
	p := n.services()
	p.allow(r)
	set(t, r, users)
	same(t, p.dial(users), by(t, r, users))
	same(t, p.dial(canary), "direct "+canary)
	n.pinned()
}

func TestUpgradeAfterAnInterruptedOne(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.services()
	p.allow(r)
	set(t, r, users)
	want := by(t, r, users)
	r.Close()
	dir := n.options.Dir
	for _, what := range []func() error{
		func() error { return pin(dir, "numbers_next") },
		func() error { return os.Remove(filepath.Join(dir, "destinations")) },
		func() error { return os.Remove(filepath.Join(dir, "cursor")) },
		func() error { return os.Remove(filepath.Join(dir, "connect4")) },
		func() error {
			return errors.Join(os.Remove(filepath.Join(dir, "getpeername6")), os.Remove(filepath.Join(dir, "counters")))
		},
	} {
		if err := what(); err != nil {
			t.Fatal(err)
		}
		r := n.open()
		set(t, r, users)
		same(t, by(t, r, users), want)
		same(t, p.dial(users), want)
		n.attached(1)
		n.pinned()
		r.Close()
	}
}

// pin pins a map.
func pin(dir, name string) error {
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 4, MaxEntries: 1})
	if err != nil {
		return err
	}
	defer m.Close()
	return m.Pin(filepath.Join(dir, name))
}

// For some milliseconds the kernel accepts programs for a link whose cgroup was removed, and
// returns errors later (cilium/cilium#48420: the status was healthy; projectcalico/calico#12801:
// a panic).
func TestCgroupIsRecreated(t *testing.T) {
	for name, wait := range map[string]func(n *node, l link.Link){
		"at once": func(*node, link.Link) {},
		"after it was noticed": func(n *node, l link.Link) {
			rig.Until(n.t, soon, "the link is severed", func() bool {
				info, err := l.Info()
				return err == nil && info.Cgroup() != nil && info.Cgroup().CgroupId == 0
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			r := n.open()
			n.enter(n.home) // a cgroup exists as long as it has sockets
			p := n.services()
			n.enter(n.options.Cgroup)
			p.allow(r)
			set(t, r, users)
			want := by(t, r, users)
			r.Close()
			l, err := link.LoadPinnedLink(filepath.Join(n.options.Dir, "connect4"), nil)
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			n.enter(n.home)
			if err := errors.Join(os.Remove(n.options.Cgroup), os.Mkdir(n.options.Cgroup, 0o755)); err != nil {
				t.Fatal(err)
			}
			n.enter(n.options.Cgroup)
			n.attached(0)
			wait(n, l)
			r = n.open()
			if r.Recreated() != len(redirect.Programs()) {
				t.Errorf("%d programs were attached anew", r.Recreated())
			}
			n.attached(1)
			n.pinned()
			same(t, p.dial(users), want)
			r.Close()
			if r = n.open(); r.Recreated() != 0 {
				t.Errorf("%d programs were attached anew again", r.Recreated())
			}
		})
	}
}

func TestAnotherCgroup(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.services()
	p.allow(r)
	set(t, r, users)
	r.Close()
	below := filepath.Join(n.options.Cgroup, "below")
	if err := os.Mkdir(below, 0o755); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Remove(below) })
	above := n.options
	n.options.Cgroup = below
	r = n.open()
	n.attached(1)
	same(t, p.dial(users), "direct "+users)
	r.Close()
	n.options = above
	n.attached(0)
}

func TestOneProcessAtATime(t *testing.T) {
	n := newNode(t)
	r := n.open()
	p := n.services()
	p.allow(r)
	set(t, r, users)
	want := by(t, r, users)
	n.unavailable(redirect.Busy, "another process")
	_, err := redirect.Uninstall(n.options.Dir, false)
	reason(t, err, redirect.Busy, "another process")
	same(t, p.dial(users), want)
	n.pinned()
	r.Close()
	n.open()
}

func TestUninstallRemovesEverything(t *testing.T) {
	n := newNode(t)
	series := map[uint32]bool{0: true}
	for _, force := range []bool{false, true} {
		r := n.open()
		if series[r.Series()] {
			t.Errorf("series %d again", r.Series())
		}
		series[r.Series()] = true
		p := n.services()
		p.allow(r)
		set(t, r, users)
		same(t, p.dial(users), by(t, r, users))
		s := p.stream(users)
		if !force {
			r.Close()
		}
		removed, err := redirect.Uninstall(n.options.Dir, force)
		if err != nil || len(removed) != len(redirect.Programs())+len(redirect.Maps())+1 {
			t.Errorf("removed %q: %v", removed, err)
		}
		n.attached(0)
		if left, err := os.ReadDir(n.bpffs); err != nil || slices.ContainsFunc(left, func(e os.DirEntry) bool { return !strings.HasSuffix(e.Name(), ".debug") }) {
			t.Errorf("left: %v, %v", left, err) // the kernel creates .debug files
		}
		same(t, p.dial(users), "direct "+users)
		s.lives()
		if removed, err := redirect.Uninstall(n.options.Dir, force); err != nil || len(removed) != 0 {
			t.Errorf("the second time %q was removed: %v", removed, err)
		}
		r.Close()
	}
	// A directory that has no pins is not removed.
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := redirect.Uninstall(dir, true)
	reason(t, err, redirect.NoBPFFS, filepath.Dir(dir))
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
	// Nor is the root of the file system, which other programs use.
	others := filepath.Join(n.bpffs, "others")
	if err := os.Mkdir(others, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{n.bpffs, n.bpffs + "/"} {
		_, err := redirect.Uninstall(dir, true)
		reason(t, err, redirect.NoBPFFS, filepath.Dir(n.bpffs))
		if _, err := os.Stat(others); err != nil {
			t.Error(err)
		}
		o := n.options
		o.Dir = dir
		_, err = openAsAgent(o)
		reason(t, err, redirect.NoBPFFS, filepath.Dir(n.bpffs))
	}
}
