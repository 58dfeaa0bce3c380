//go:build integration

package identity_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/identity"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// spiffe/spire-tutorials#121, pelagos-containers/pelagos#299: a server in its own PID namespace must report why the
// pidfd method is unavailable.
func TestServerInAnotherPIDNamespace(t *testing.T) {
	requirePIDFD(t)
	n := newNode(t)
	a := n.pod("a", "10.16.0.2")
	s := n.server(func(c *child) { c.SysProcAttr.Cloneflags = unix.CLONE_NEWPID | unix.CLONE_NEWNS })
	if l := s.Answer(); !strings.HasPrefix(l, "netns; pidfd is off: ") || !strings.Contains(l, "PID namespace") {
		t.Errorf("methods: %s", l)
	}
	s.dial(a)
	is(t, s.proof(), "prod/a", identity.NetNS, "")
	s.dial(n.Network)
	is(t, s.proof(), "", identity.None, "PID namespace")
}

// The netns method needs CAP_NET_ADMIN, the pidfd method no capability.
func TestMethodsByCapability(t *testing.T) {
	requirePIDFD(t)
	n := newNode(t)
	a := n.pod("a", "10.17.0.2")
	nobody := &syscall.Credential{Uid: 65534, Gid: 65534}
	s := n.server(func(c *child) {
		c.SysProcAttr.Credential, c.SysProcAttr.AmbientCaps = nobody, []uintptr{unix.CAP_NET_ADMIN}
	})
	if l := s.Answer(); l != "netns, pidfd" {
		t.Errorf("methods: %s", l)
	}
	s.dial(a)
	is(t, s.proof(), "prod/a", identity.NetNS, "")
	s = n.server(func(c *child) { c.SysProcAttr.Credential = nobody })
	if l := s.Answer(); l != "pidfd; netns is off: CAP_NET_ADMIN is missing" {
		t.Errorf("methods: %s", l)
	}
	s.dial(a)
	is(t, s.proof(), "", identity.None, "netns: CAP_NET_ADMIN is missing; pidfd: the process is not in a pod's cgroup")
	s = n.server(func(c *child) {
		c.SysProcAttr.Cloneflags = unix.CLONE_NEWPID | unix.CLONE_NEWNS
		c.Env = append(c.Env, "NOBODY=1")
	})
	if l := s.Answer(); !strings.HasPrefix(l, "off: netns: CAP_NET_ADMIN is missing; pidfd: ") {
		t.Errorf("methods: %s", l)
	}
}

// server is a child process that authenticates its callers.
type server struct {
	*child
	path string
}

func (n *node) server(change func(*child)) *server {
	n.t.Helper()
	dir, err := os.MkdirTemp(filepath.Dir(n.path), "")
	if err == nil {
		err = os.Chmod(dir, 0o777)
	}
	known, err2 := json.Marshal(n.pods.at)
	if err := errors.Join(err, err2); err != nil {
		n.t.Fatal(err)
	}
	s := &server{path: filepath.Join(dir, "s")}
	s.child = command(n.t, "server "+s.path)
	// Only root can read the directory that contains the test binary.
	s.Path = filepath.Join(dir, "server")
	program, err := os.ReadFile("/proc/self/exe")
	if err == nil {
		err = os.WriteFile(s.Path, program, 0o755)
	}
	if err != nil {
		n.t.Fatal(err)
	}
	s.Env = append(s.Env, "PODS="+string(known))
	change(s.child)
	s.run(started)
	return s
}

func (s *server) dial(from *harness.Network) {
	s.t.Helper()
	rig.Eventually(s.t, soon, func() error {
		return from.Do(func() error {
			c, err := net.Dial("unix", s.path)
			if err == nil {
				s.t.Cleanup(func() { c.Close() })
			}
			return err
		})
	})
}

func (s *server) proof() (p identity.Caller) {
	s.t.Helper()
	if err := json.Unmarshal([]byte(s.Answer()), &p); err != nil {
		s.t.Fatal(err)
	}
	return p
}

// A thousand callers from two pods, some of them concurrent, must be authenticated correctly and
// leak nothing.
func TestThousandCallersLeakNothing(t *testing.T) {
	n := newNode(t)
	names := []string{"prod/a", "prod/b"}
	networks := []*harness.Network{n.pod("a", "10.18.0.2"), n.pod("b", "10.18.0.3")}
	n.want(n.from(networks[0]), "prod/a", identity.NetNS, "")
	before := descriptors(t)
	const callers, each = 10, 100
	var wg sync.WaitGroup
	failed := make(chan error, callers*each)
	dial := sync.Mutex{} // so that each goroutine accepts its own connection
	for i := range callers {
		wg.Go(func() {
			for range each {
				var client, conn *net.UnixConn
				dial.Lock()
				err := networks[i%2].Do(func() (err error) {
					client, err = net.DialUnix("unix", nil, &net.UnixAddr{Name: n.path, Net: "unix"})
					return err
				})
				if err == nil {
					conn, err = n.lis.AcceptUnix()
				}
				dial.Unlock()
				if err != nil {
					failed <- err
					return
				}
				if p := n.Authenticate(conn); p.Method != identity.NetNS || p.Pod.String() != names[i%2] {
					failed <- fmt.Errorf("%s: %+v", names[i%2], p)
				}
				client.Close()
				conn.Close()
			}
		})
	}
	wg.Wait()
	close(failed)
	for err := range failed {
		t.Error(err)
	}
	if after := descriptors(t); after > before {
		t.Errorf("%d descriptors before, %d after", before, after)
	}
}

func descriptors(t testing.TB) int {
	t.Helper()
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	return len(entries)
}

// BenchmarkAccept measures the overhead of authentication on top of accept.
func BenchmarkAccept(b *testing.B) {
	n := newNode(b)
	pod := n.pod("a", "10.19.0.2")
	// One goroutine connects from the pod, another accepts on the host.
	wanted, dialled := make(chan struct{}), make(chan *net.UnixConn)
	go func() {
		defer close(dialled)
		_ = pod.Do(func() error {
			for range wanted {
				c, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: n.path, Net: "unix"})
				if err != nil {
					return err
				}
				dialled <- c
			}
			return nil
		})
	}()
	defer func() { close(wanted); <-dialled }()
	run := func(b *testing.B, prove bool) {
		for b.Loop() {
			wanted <- struct{}{}
			client := <-dialled
			if client == nil {
				b.Fatal("no connection")
			}
			conn, err := n.lis.AcceptUnix()
			if err != nil {
				b.Fatal(err)
			}
			if prove {
				if p := n.Authenticate(conn); p.Method != identity.NetNS {
					b.Fatal(p.Reason)
				}
			}
			client.Close()
			conn.Close()
		}
	}
	var plain time.Duration
	b.Run("plain", func(b *testing.B) {
		run(b, false)
		plain = b.Elapsed() / time.Duration(b.N)
	})
	b.Run("authenticated", func(b *testing.B) {
		run(b, true)
		if plain > 0 {
			b.ReportMetric(float64(b.Elapsed()/time.Duration(b.N))/float64(plain), "x-plain")
		}
	})
}
