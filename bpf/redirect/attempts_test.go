//go:build integration

package redirect_test

import (
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/redirection"
)

// failure is a part of struct failure in attempts.h.
type failure struct {
	count, reason uint64
	isCurrent     bool
}

// The values of enum failure_reason.
const noReadyPod, rejected = 1, 4

// failuresOf returns a pod's failed connections by destination.
func (n *node) failuresOf(p *pod) map[string]failure {
	m, err := ebpf.LoadPinnedMap(filepath.Join(n.options.Dir, "failures"), nil)
	must(n.t, err)
	defer m.Close()
	var key struct {
		Network uint64
		Dialed  [16]byte
		Port    uint64
	}
	var value struct{ Count, Reason, UsesTLS, Since, Last, LongestPause uint64 }
	all := map[string]failure{}
	entries := m.Iterate()
	for entries.Next(&key, &value) {
		if key.Network == p.cookie {
			to := netip.AddrPortFrom(netip.AddrFrom16(key.Dialed).Unmap(), uint16(key.Port))
			all[to.String()] = failure{value.Count, value.Reason, value.Since != 0}
		}
	}
	must(n.t, entries.Err())
	return all
}

func TestFailedConnectionsAreCountedUntilOneSucceeds(t *testing.T) {
	const closedPort = "10.96.0.10:1"
	n := newNode(t)
	r := n.open()
	p := n.podWithAllListeners(r)
	setRule(t, r, redirection.Rule{Proxy: redirection.AllCallers})
	must(t, r.SetRefused([]netip.AddrPort{netip.MustParseAddrPort(users), netip.MustParseAddrPort(users6)}, time.Hour))
	for _, to := range []string{users, users, users6, closedPort} {
		same(t, p.reaches(to), "refused")
	}
	same(t, p.reaches("10.96.0.10:50052"), "other")
	r.Close()
	n.open() // a new agent refuses nothing, and keeps the counts
	same(t, p.reaches(users), "sidecar")
	want := map[string]failure{
		users:      {2, noReadyPod, false},
		users6:     {1, noReadyPod, true},
		closedPort: {1, rejected, true},
	}
	if got := n.failuresOf(p); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestOnePodCannotFillTheFailedConnections(t *testing.T) {
	n := newNode(t)
	r := n.open()
	greedy, other, unredirected := n.podWithAllListeners(r), n.podWithAllListeners(r), n.services()
	for _, c := range []struct {
		pod         *pod
		ports, want int
	}{{greedy, 100, 32}, {other, 3, 3}, {unredirected, 3, 0}} {
		for port := range c.ports {
			s := c.pod.socket(unix.AF_INET)
			_ = unix.Connect(s.fd, address(unix.AF_INET, fmt.Sprint("10.96.0.10:", port+1))) // nothing listens there
			s.close()
		}
		if got := len(n.failuresOf(c.pod)); got != c.want {
			t.Errorf("%d failing destinations have %d records, want %d", c.ports, got, c.want)
		}
	}
}
