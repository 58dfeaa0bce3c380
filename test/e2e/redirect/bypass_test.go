//go:build integration

package redirect_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	users4, users6 = "10.96.0.10:80", "[fd00:96::10]:80"
	bypassResets   = "fingerpost_bypass_resets_total"
)

// dualStackShop is like redirectedShop, but its caller can also reach the IPv6 ClusterIP without a sidecar.
func dualStackShop(t *testing.T) (*testbed.RedirectNode, *testbed.Caller) {
	n, one, _ := redirectedShop(t)
	n.StartHostServer("directly", users6, "shop.Users")
	for _, end := range []struct {
		network    *harness.Network
		link, addr string
	}{{n.Network, "v" + one.ID, "fd00:96::10"}, {one.Network, "eth0", "fd00:96::61"}} {
		link, err := end.network.LinkByName(end.link)
		if err == nil {
			prefix := &net.IPNet{IP: net.ParseIP(end.addr), Mask: net.CIDRMask(64, 128)}
			err = end.network.AddrAdd(link, &netlink.Addr{IPNet: prefix, Flags: unix.IFA_F_NODAD})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, pod := range n.Pods {
		if pod.Name == one.ID {
			pod.Status.PodIPs = []corev1.PodIP{{IP: pod.Status.PodIP}, {IP: "fd00:96::61"}}
		}
	}
	return n, one
}

// channel is a gRPC channel that counts its connections.
type channel struct {
	*grpc.ClientConn
	t     *testing.T
	dials atomic.Int32
}

// openChannel connects from a pod, and waits until the given server responds. configure may be nil.
func openChannel(c *testbed.Caller, addr, server string, configure func(fd int) error) *channel {
	c.T.Helper()
	ch := &channel{t: c.T}
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		if ch.dials.Add(1); configure == nil {
			return nil
		}
		failed := raw.Control(func(fd uintptr) { err = configure(int(fd)) })
		return errors.Join(failed, err)
	}}
	var err error
	ch.ClientConn, err = grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (conn net.Conn, err error) {
			err = c.Network.Do(func() (err error) { conn, err = dialer.DialContext(ctx, "tcp", addr); return err })
			return conn, err
		}))
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(func() { ch.Close() })
	waitCalling(c.T, func() error { return ch.reaches(server) })
	return ch
}

func (c *channel) reaches(server string) error {
	if who, err := testbed.Call(c.t, c.ClientConn, "shop.Users"); who != server {
		return fmt.Errorf("a call to %s is answered %q, %v; want %s", c.Target(), who, err, server)
	}
	return nil
}

// waitCalling makes calls on the channels until a condition holds.
func waitCalling(t *testing.T, condition func() error, channels ...*channel) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		for _, c := range channels {
			_, _ = testbed.Call(t, c.ClientConn, "shop.Users")
		}
		return condition()
	})
}

func hasMetric(a *testbed.Agent, name, want string) func() error {
	return func() error {
		if got := a.Metric(name); got != want {
			return fmt.Errorf("%s is %q, want %s", name, got, want)
		}
		return nil
	}
}

func bypassing(reason string) string {
	return fmt.Sprintf("fingerpost_bypassing_connections{reason=%q}", reason)
}

func checkPrints(a *testbed.Agent, command, want string) {
	a.T.Helper()
	if out := a.Run(strings.Fields(command)...); !strings.Contains(out, want) {
		a.T.Errorf("%s does not print %q:\n%s", command, want, out)
	}
}

func TestBypassingConnectionsReturnToTheSidecar(t *testing.T) {
	n, one := dualStackShop(t)
	// These connections predate the agent and its programs.
	v4, v6 := openChannel(one, users4, "directly", nil), openChannel(one, users6, "directly", nil)
	toPod := openChannel(one, "10.77.5.1:50051", "users-1-a", nil)
	ofSidecar := openChannel(one, users4, "directly", func(fd int) error { return unix.Fchown(fd, 15001, -1) })
	bound := openChannel(one, users4, "directly", func(fd int) error { return unix.BindToDevice(fd, "eth0") })
	only6 := openChannel(one, users6, "directly", func(fd int) error {
		return unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 1)
	})
	all := []*channel{v4, v6, toPod, ofSidecar, bound, only6}
	waitBalanced := func() {
		t.Helper()
		waitCalling(t, func() error { return v4.reaches("users-1-b") })
		waitCalling(t, func() error { return v6.reaches("users-1-b") })
	}

	a := n.StartRedirectingAgent()
	one.StartSidecar()
	waitCalling(t, hasMetric(a, bypassResets, "3"), all...)
	waitBalanced()
	waitCalling(t, hasMetric(a, bypassing("unsupported-socket"), "2"), all...)
	const note = "the sidecar is bypassed by 1 connection to " + users4
	checkPrints(a, "proxies", note+": the socket is bound to a device")
	checkPrints(a, "explain call -o wide --from prod/one-1-a --authority users:80 /shop.Users/Say", "; but "+note)

	// The next agent resets nothing until the sidecar restarts.
	a.Stop()
	a = n.StartRedirectingAgent()
	waitCalling(t, hasMetric(a, bypassing("unsupported-socket"), "2"), all...)
	one.Envoy.Stop()
	waitCalling(t, hasMetric(a, bypassing("sidecar-unavailable"), "2"), all...)
	checkPrints(a, "explain pod -o wide prod/one-1-a", note+": the sidecar is not listening")
	one.StartSidecar()
	waitCalling(t, hasMetric(a, bypassResets, "2"), v4, v6)
	waitBalanced()

	// Only a new connection shows that a socket cannot use IPv4.
	for c, want := range map[*channel]int32{toPod: 1, ofSidecar: 1, bound: 1, only6: 2} {
		if got := c.dials.Load(); got != want {
			t.Errorf("a channel to %s connected %d times, want %d", c.Target(), got, want)
		}
		c.Close()
	}
	waitCalling(t, hasMetric(a, bypassing("unsupported-socket"), "0"))
}

func TestBypassIsFoundBehindASocketLoadBalancer(t *testing.T) {
	n, one, _ := redirectedShop(t)
	harness.LoadBalancer(t, n.RootCgroup, netip.MustParseAddrPort(users4), netip.MustParseAddrPort("10.77.5.1:50051"))
	n.StartRedirectingAgent().Stop()
	toService, toPod := openChannel(one, users4, "users-1-a", nil), openChannel(one, "10.77.5.1:50051", "users-1-a", nil)
	n.StartRedirectingAgent()
	one.StartSidecar()
	waitCalling(t, func() error { return toService.reaches("users-1-b") }, toPod)
	if err := toPod.reaches("users-1-a"); err != nil || toPod.dials.Load() != 1 {
		t.Errorf("the channel to the same pod's address connected %d times: %v", toPod.dials.Load(), err)
	}
}

func TestNewDestinationResetsOnlyConnectionsWithRequests(t *testing.T) {
	n, one, _ := redirectedShop(t)
	a := n.StartRedirectingAgent()
	one.StartSidecar()
	n.Network.Claim(t, "10.96.0.12")
	l := rig.Listen(t, n.Network, "10.96.0.12:80")
	defer l.Close()
	connect := func() (echo func(line string) error) {
		client, err := one.Network.Dial(t.Context(), "tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { client.Close() })
		server, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { server.Close() })
		go func() { _, _ = io.Copy(server, server) }()
		return func(line string) error {
			_ = client.SetDeadline(time.Now().Add(testbed.Timeout))
			_, sendErr := fmt.Fprintln(client, line)
			_, err := bufio.NewReader(client).ReadString('\n')
			return errors.Join(sendErr, err)
		}
	}
	rest, second, sql, webSocket := connect(), connect(), connect(), connect()
	if err := second("GET / HTTP/1.1"); err != nil {
		t.Fatal(err)
	}
	n.AddService("late", []string{"10.96.0.12"}, n.Pods[0])
	n.Write()
	waitCalling(t, func() error {
		if rest("GET / HTTP/1.1") == nil {
			return errors.New("the HTTP connection is still open")
		}
		return nil
	})
	if err := webSocket("GET /chat HTTP/1.1"); err != nil {
		t.Fatal(err)
	}
	useOthers := func() {
		if err := errors.Join(sql("Q\x00\x00\x00\x0dSELECT 1"), webSocket("\x81\x85maskhello")); err != nil {
			t.Fatal(err)
		}
	}
	useOthers()
	// This connection is found no earlier than the other two would be.
	var err error
	rig.Until(t, testbed.Timeout, "the second HTTP connection has ended", func() bool {
		err = second("POST / HTTP/1.1")
		return err != nil
	})
	if !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the HTTP connection gets %v, want %v", err, syscall.ECONNRESET)
	}
	waitCalling(t, hasMetric(a, bypassResets, "2"))
	useOthers()
}

func TestIdleConnectionIsResetIfItEscapesARoute(t *testing.T) {
	n, one, _ := redirectedShop(t)
	idle, busy := openChannel(one, users4, "directly", nil), openChannel(one, users4, "directly", nil)
	a := n.StartRedirectingAgent()
	one.StartSidecar()
	waitCalling(t, func() error { return busy.reaches("users-1-b") }) // the programs are attached by now
	if err := idle.reaches("directly"); err != nil {
		t.Fatal(err)
	}
	a.WaitMetric(bypassResets, "1")

	n.Objects = append(n.Objects, testbed.NewRoute(t, "GRPCRoute", "prod", "users", "users", `
  - backendRefs: [{name: users-canary, port: 80}]`))
	n.Write()
	a.WaitMetric(bypassResets, "2")
	waitCalling(t, func() error { return idle.reaches("canary-1-a") })
}
