//go:build integration

package redirect_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"testing"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// With hostUsers: false, a packet program sees another UID for the sidecar than the connect hook does. So it does for a
// thread that changes only its real UID.
func TestSidecarInAUserNamespaceKeepsItsConnections(t *testing.T) {
	n, one, _ := redirectedShop(t)
	a := n.StartRedirectingAgent()
	one.StartSidecar()
	var number []string
	waitCalling(t, func() error {
		out := a.Run("explain", "call", "-o", "wide", "--from", "prod/one-1-a", "--authority", users4, "/shop.Users/Say")
		if number = regexp.MustCompile(`to the sidecar via ([\d.]+)`).FindStringSubmatch(out); number == nil {
			return fmt.Errorf("not redirected: %s", out)
		}
		return nil
	})
	setUser := func(uid uintptr) {
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, uid, 0, 0); errno != 0 {
			t.Error(errno)
		}
	}
	asSidecar := grpc.WithContextDialer(func(ctx context.Context, addr string) (conn net.Conn, err error) {
		err = one.Network.Do(func() (err error) {
			setUser(15001)
			defer setUser(0)
			conn, err = new(net.Dialer).DialContext(ctx, "tcp", addr)
			return err
		})
		return conn, err
	})
	// The application's connection shows when the agent has scanned.
	bind := func(fd int) error { return unix.BindToDevice(fd, "eth0") }
	waitCalling(t, hasMetric(a, bypassing("unsupported-socket"), "1"), openChannel(one, users4, "directly", bind))
	for _, addr := range []string{users4, number[1] + ":0"} { // the fallbacks with and without an agent
		testbed.WaitAnsweredBy(t, testbed.Dial(t, "passthrough:///"+addr, asSidecar), "shop.Users", "directly")
	}
	waitCalling(t, hasMetric(a, bypassing("unsupported-socket"), "2"), openChannel(one, users4, "directly", bind))
	if err := errors.Join(hasMetric(a, bypassing("pending"), "0")(), hasMetric(a, bypassResets, "0")()); err != nil {
		t.Error(err)
	}
}
