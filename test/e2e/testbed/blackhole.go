package testbed

import (
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/test/harness"
)

// Blackhole makes an address drop SYNs, by filling an accept queue. It first waits until the address is free.
func Blackhole(t *testing.T, address string) *net.TCPAddr {
	t.Helper()
	var l net.Listener
	harness.Eventually(t, Timeout, func() (err error) {
		l, err = new(net.ListenConfig).Listen(t.Context(), "tcp", address)
		return err
	})
	t.Cleanup(func() { l.Close() })
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { err = syscall.Listen(int(fd), 0) }) // the listener is open
	}
	if err != nil {
		t.Fatal(err)
	}
	conn, err := (&net.Dialer{Timeout: 100 * time.Millisecond}).DialContext(t.Context(), "tcp", l.Addr().String())
	switch {
	case err == nil:
		t.Cleanup(func() { conn.Close() })
	case !os.IsTimeout(err): // otherwise a client has filled the queue
		t.Fatal(err)
	}
	return l.Addr().(*net.TCPAddr)
}
