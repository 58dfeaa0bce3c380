//go:build integration

package origin_test

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/identity"
	"github.com/fingerpost/fingerpost/bpf/origin"
	"github.com/fingerpost/fingerpost/test/harness"
)

// dialEnv makes the test binary a process that connects to the address in the variable.
const dialEnv = "ORIGIN_TEST_DIAL"

func TestMain(m *testing.M) {
	address := os.Getenv(dialEnv)
	if address == "" {
		goleak.VerifyTestMain(m)
		return
	}
	conn, err := net.Dial("tcp", address)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	_, _ = io.Copy(io.Discard, conn) // until the test closes the connection
}

func TestOriginOfConnectionsIsThatOfTheProcess(t *testing.T) {
	pods := harness.NewCgroup(t)
	for _, address := range []string{"127.0.0.1:0", "[::1]:0"} {
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		r, err := harness.AsAgent(func() (*origin.Recorder, error) {
			return origin.Open(pods.Dir, uint16(l.Addr().(*net.TCPAddr).Port))
		})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if got, known := accept(t, l, r, pods, 12345); !known || got.User != 12345 || got.Network != ownNetwork(t) {
			t.Errorf("%s: %+v, %t; want user 12345 in network %d", address, got, known, ownNetwork(t))
		}
		if got, known := accept(t, l, r, nil, 0); known {
			t.Errorf("%s: the connection of a process outside the cgroup is of %+v", address, got)
		}
	}
}

// accept returns the origin of a connection that a process opens. The process is in the cgroup, unless it is nil.
func accept(t *testing.T, l net.Listener, r *origin.Recorder, in *harness.Cgroup, user uint32) (identity.Origin, bool) {
	t.Helper()
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), dialEnv+"="+l.Addr().String())
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Credential: &syscall.Credential{Uid: user}}
	if in != nil {
		in.Hold(cmd.SysProcAttr)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	from, known := r.Of(conn.RemoteAddr().(*net.TCPAddr).AddrPort())
	_ = conn.Close()
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
	return from, known
}

func ownNetwork(t *testing.T) uint64 {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	cookie, err := unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_NETNS_COOKIE)
	if err != nil {
		t.Fatal(err)
	}
	return cookie
}
