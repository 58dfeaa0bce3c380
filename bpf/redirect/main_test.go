//go:build integration

package redirect_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// hostEnv is set in the process that runs the tests. Its network and mount namespaces simulate a host.
const hostEnv = "REDIRECT_TEST_HOST"

// containerEnv is set in a process that has its own cgroup namespace.
const containerEnv = "REDIRECT_TEST_CONTAINER"

func TestMain(m *testing.M) {
	if dir := os.Getenv(containerEnv); dir != "" {
		container(dir)
		return
	}
	if os.Getenv(hostEnv) == "" {
		cmd := exec.Command(os.Args[0], os.Args[1:]...)
		cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
		cmd.Env = append(os.Environ(), hostEnv+"=1")
		cmd.SysProcAttr = &unix.SysProcAttr{Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS, Pdeathsig: unix.SIGKILL}
		err := cmd.Run()
		var exit *exec.ExitError
		switch {
		case err == nil:
			return
		case errors.As(err, &exit):
			os.Exit(max(1, exit.ExitCode()))
		}
		fmt.Fprintln(os.Stderr, "these tests need root and the kernel's BPF:", err)
		os.Exit(1)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	goleak.VerifyTestMain(m)
}

// soon is the timeout for all waits.
const soon = 10 * time.Second

// cgroup2 returns where cgroup v2 is mounted on this machine.
func cgroup2(t testing.TB) string {
	t.Helper()
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(mounts)) {
		if mount, fs, ok := strings.Cut(line, " - "); ok && strings.HasPrefix(fs, "cgroup2 ") {
			return strings.Fields(mount)[4]
		}
	}
	t.Fatal("there is no cgroup2 mount: these tests need one")
	return ""
}

// node is a simulated host. Its pods share one cgroup, which acts as the root.
type node struct {
	t       testing.TB
	options redirect.Options
	home    string // the cgroup of this process before the test
	bpffs   string
}

func newNode(t testing.TB) *node {
	t.Helper()
	root := cgroup2(t)
	home := rig.OwnCgroup(t, root)
	cgroup, err := os.MkdirTemp(root, "fingerpost-test-")
	if err != nil {
		t.Fatalf("these tests need a cgroup of their own: %v", err)
	}
	n := &node{t: t, home: home, bpffs: t.TempDir()}
	if err := unix.Mount("bpf", n.bpffs, "bpf", 0, ""); err != nil {
		t.Fatalf("these tests need a bpf file system: %v", err)
	}
	n.options = redirect.Options{Cgroup: cgroup, Dir: filepath.Join(n.bpffs, "fingerpost")}
	n.enter(cgroup)
	t.Cleanup(func() {
		n.enter(home)
		if err := os.Remove(cgroup); err != nil {
			t.Error(err)
		}
		if err := unix.Unmount(n.bpffs, 0); err != nil {
			t.Error(err)
		}
	})
	return n
}

// enter moves this process to a cgroup. A socket belongs to the cgroup in which it was created.
func (n *node) enter(cgroup string) {
	n.t.Helper()
	if err := os.WriteFile(filepath.Join(cgroup, "cgroup.procs"), []byte("0"), 0); err != nil {
		n.t.Fatal(err)
	}
}

// open opens a redirector and closes it when the test ends.
func (n *node) open() *redirect.Redirector {
	n.t.Helper()
	r, err := openAsAgent(n.options)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(r.Close)
	return r
}

func openAsAgent(o redirect.Options) (*redirect.Redirector, error) {
	return harness.AsAgent(func() (*redirect.Redirector, error) { return redirect.Open(o) })
}

// room is how many destinations are redirected, and how many did not fit in the maps.
type room struct{ Redirected, Left int }

// setDestinations replaces all rules with ones that proxy every connection to the destinations.
func setDestinations(r *redirect.Redirector, list []netip.AddrPort) (room, error) {
	changes := redirection.Changes{IsComplete: true}
	rule := redirection.Rule{Proxy: redirection.AllCallers}
	for _, to := range list {
		changes.Services = append(changes.Services, redirection.Destination{Addr: to, Rule: rule})
	}
	result, err := r.UpdateRules(changes)
	return room{Redirected: result.InUse, Left: result.Waiting}, err
}

// set sets the destinations.
func set(t testing.TB, r *redirect.Redirector, to ...string) {
	t.Helper()
	var list []netip.AddrPort
	for _, a := range to {
		list = append(list, netip.MustParseAddrPort(a))
	}
	done, err := setDestinations(r, list)
	if err != nil || done.Redirected != len(to) || done.Left != 0 {
		t.Fatalf("%d destinations: %+v, %v", len(to), done, err)
	}
}

// pod is a network namespace in which a sidecar listens.
type pod struct {
	*harness.Network
	t       testing.TB
	cookie  uint64
	sidecar net.Listener
}

// pod creates a pod in which the addresses can be reached.
func (n *node) pod(addrs ...string) *pod {
	n.t.Helper()
	p := &pod{Network: harness.NewNetwork(n.t), t: n.t}
	for _, a := range addrs {
		p.Claim(n.t, a)
	}
	for _, a := range addrs { // an IPv6 address is usable after a moment
		rig.Until(n.t, soon, "the route to "+a, func() bool {
			routes, err := p.RouteGet(netip.MustParseAddr(a).AsSlice())
			return err == nil && len(routes) == 1 && routes[0].Type == unix.RTN_LOCAL
		})
	}
	p.do(func() error {
		fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		p.cookie, err = unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_NETNS_COOKIE)
		return err
	})
	p.sidecar = p.listen("0.0.0.0:15002", "sidecar")
	return p
}

func (p *pod) do(f func() error) {
	p.t.Helper()
	if err := p.Do(f); err != nil {
		p.t.Fatal(err)
	}
}

// allow enables redirection for the pod, exempting UID 15001.
func (p *pod) allow(r *redirect.Redirector) {
	p.t.Helper()
	if err := r.Allow(p.cookie, 15001); err != nil {
		p.t.Fatal(err)
	}
}

// listen starts a server in the pod. It writes its name and the connection's local address, then echoes.
func (p *pod) listen(addr, name string) net.Listener {
	p.t.Helper()
	var lis net.Listener
	p.do(func() (err error) {
		network := "tcp6"
		if netip.MustParseAddrPort(addr).Addr().Is4() {
			network = "tcp4" // a socket for all of IPv6 would also get IPv4 connections
		}
		lis, err = net.Listen(network, addr)
		return err
	})
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := lis.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				if _, err := fmt.Fprintf(c, "%s %s\n", name, c.LocalAddr()); err == nil {
					_, _ = io.Copy(c, c)
				}
			}()
		}
	}()
	p.t.Cleanup(func() { lis.Close(); <-done })
	return lis
}

// sock is a raw socket, driven by the system calls that an application would make.
type sock struct {
	t  testing.TB
	fd int
}

// socket creates a socket in the pod's network namespace. The prepare functions run before it connects.
func (p *pod) socket(family int, prepare ...func(fd int) error) *sock {
	p.t.Helper()
	s := &sock{t: p.t}
	p.do(func() (err error) {
		if s.fd, err = unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0); err != nil {
			return err
		}
		for _, f := range prepare {
			err = errors.Join(err, f(s.fd))
		}
		return errors.Join(err, unix.SetsockoptTimeval(s.fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 10}))
	})
	p.t.Cleanup(s.close)
	return s
}

func (s *sock) close() {
	if s.fd >= 0 {
		unix.Close(s.fd)
	}
	s.fd = -1
}

// address returns an address for a socket of the family.
func address(family int, to string) unix.Sockaddr {
	a := netip.MustParseAddrPort(to)
	if family == unix.AF_INET {
		return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
	}
	return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
}

func addrPort(a unix.Sockaddr) netip.AddrPort {
	switch a := a.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr), uint16(a.Port))
	}
	return netip.AddrPort{}
}

// connectAs connects with the real user ID uid.
func (s *sock) connectAs(uid uintptr, to unix.Sockaddr) error {
	return onThread(func() error {
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, uid, 0, 0); errno != 0 {
			return errno
		}
		return unix.Connect(s.fd, to)
	})
}

func (s *sock) peer() netip.AddrPort {
	s.t.Helper()
	a, err := unix.Getpeername(s.fd)
	if err != nil {
		s.t.Fatal(err)
	}
	return addrPort(a)
}

// line returns the first line from the other end.
func (s *sock) line() string {
	s.t.Helper()
	var line []byte
	for b := make([]byte, 1); ; {
		switch n, err := unix.Read(s.fd, b); {
		case err == unix.EINTR:
		case err != nil || n == 0:
			s.t.Fatalf("after %q: %d, %v", line, n, err)
		case b[0] == '\n':
			return string(line)
		default:
			line = append(line, b[0])
		}
	}
}

// arrives connects a socket and returns which listener accepted. It checks that the peer is the
// address that was passed to connect.
func (s *sock) arrives(family int, to string) string {
	s.t.Helper()
	if err := unix.Connect(s.fd, address(family, to)); err != nil {
		s.t.Fatalf("connect to %s: %v", to, err)
	}
	if peer := s.peer(); peer != netip.MustParseAddrPort(to) {
		s.t.Errorf("the peer of a connection to %s is %s", to, peer)
	}
	return s.line()
}

// dial is arrives for a new socket.
func (p *pod) dial(to string, prepare ...func(fd int) error) string {
	p.t.Helper()
	family := unix.AF_INET
	if !netip.MustParseAddrPort(to).Addr().Is4() {
		family = unix.AF_INET6
	}
	s := p.socket(family, prepare...)
	defer s.close()
	return s.arrives(family, to)
}

// by returns the greeting that the sidecar's listener writes on a connection redirected from the given destination.
func by(t testing.TB, r *redirect.Redirector, to string) string {
	t.Helper()
	n, ok := r.Number(netip.MustParseAddrPort(to))
	if !ok {
		t.Fatalf("%s has no number", to)
	}
	return fmt.Sprintf("sidecar %s:15002", n)
}

// same compares which listeners accepted.
func same(t testing.TB, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("arrived at %q, want %q", got, want)
	}
}

// onThread runs f on a dedicated thread, which exits afterwards.
func onThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread exits with the goroutine
		done <- f()
	}()
	return <-done
}
