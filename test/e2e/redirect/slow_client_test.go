//go:build integration

package redirect_test

import (
	"bufio"
	"fmt"
	"io"
	"math"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// markedShop is like redirectedShop, but the Services' ports only have a marker: no pod has responded as gRPC.
func markedShop(t *testing.T) (n *testbed.RedirectNode, one, two *testbed.Caller) {
	n = testbed.NewRedirectNode(t)
	n.AddService("users", []string{"10.96.0.10"},
		n.ServeAt("users-1-a", "10.77.5.1", "shop.Users"), n.ServeAt("users-1-b", "10.77.5.2", "shop.Users"))
	n.AddService("users-canary", []string{"10.96.0.11"}, n.ServeAt("canary-1-a", "10.77.5.4", "shop.Users"))
	n.StartHostServer("directly", users4, "shop.Users")
	for _, pod := range n.Pods {
		pod.Annotations = map[string]string{annotations.Collect: "false"}
	}
	for _, object := range n.Objects {
		if service, ok := object.(*corev1.Service); ok {
			service.Spec.Ports[0].AppProtocol = new("kubernetes.io/h2c")
		}
	}
	return n, n.NewCaller("one-1-a", "10.77.6.1"), n.NewCaller("two-1-a", "10.77.6.2")
}

// callUntil makes a call every half second until a server responds. No call may fail.
func callUntil(t *testing.T, c *testbed.SlowClient, server string) {
	t.Helper()
	for deadline := time.Now().Add(2 * testbed.Timeout); time.Now().Before(deadline); time.Sleep(500 * time.Millisecond) {
		who, err := testbed.Call(t, c.ClientConn, "shop.Users")
		if err != nil {
			t.Fatalf("a call on connection %d failed: %v", c.Dials(), err)
		}
		if who == server {
			return
		}
	}
	t.Fatalf("no call reached %s, with %d connections", server, c.Dials())
}

func checkFirstCall(t *testing.T, c *testbed.SlowClient, want string) {
	t.Helper()
	if who, err := testbed.Call(t, c.ClientConn, "shop.Users"); who != want {
		t.Fatalf("the first call is answered by %q, want %s: %v", who, want, err)
	}
}

func checkDials(t *testing.T, c *testbed.SlowClient, want int) {
	t.Helper()
	if got := c.Dials(); got != want {
		t.Errorf("the client connected %d times, want %d", got, want)
	}
}

func TestSlowClientOfAKnownGRPCPortIsBalancedOnItsFirstConnection(t *testing.T) {
	n, one, _ := redirectedShop(t)
	a := n.StartRedirectingAgent()
	one.StartSidecar()
	a.WaitProvider("shop.Other", "odd-1-a, 1 conflicting")
	WaitAnsweredBy(one, users4, "shop.Users", "users-1-a users-1-b")
	for _, addr := range []string{users4, users6} {
		c := testbed.DialSlowly(t, one.Network, addr, math.MaxInt32)
		callUntil(t, c, "users-1-a")
		callUntil(t, c, "users-1-b")
		checkDials(t, c, 1)
	}
}

func TestSlowClientThatIsPassedThroughIsResetBetweenCalls(t *testing.T) {
	n, one, two := markedShop(t)
	a := n.StartRedirectingAgent()
	one.StartSidecar()
	two.StartSidecar()
	WaitAnsweredBy(one, "10.96.0.11:80", "shop.Users", "canary-1-a")

	once := testbed.DialSlowly(t, one.Network, users4, 1)
	checkFirstCall(t, once, "directly")
	callUntil(t, once, "users-1-b")
	checkDials(t, once, 2)

	t.Log("a client that stays slow is reset only once, and reported")
	always := testbed.DialSlowly(t, two.Network, users4, math.MaxInt32)
	isReported := hasMetric(a, bypassing("slow-client"), "1")
	rig.Eventually(t, 2*testbed.Timeout, func() error {
		callUntil(t, always, "directly")
		time.Sleep(500 * time.Millisecond)
		return isReported()
	})
	checkDials(t, always, 2)
	checkPrints(a, "proxies", "the client sent its first bytes after more than a second")
}

func TestSlowClientThatStartedWithoutAnAgentReturnsToTheSidecar(t *testing.T) {
	n, one, _ := redirectedShop(t)
	a := n.StartRedirectingAgent()
	one.StartSidecar()
	WaitAnsweredBy(one, "10.96.0.11:80", "shop.Users", "canary-1-a")
	a.Stop()
	c := testbed.DialSlowly(t, one.Network, users4, math.MaxInt32)
	checkFirstCall(t, c, "directly")
	n.StartRedirectingAgent()
	callUntil(t, c, "users-1-b")
	checkDials(t, c, 2)
}

func TestServerSpeaksFirstOnAPortThatIsOnlyMarked(t *testing.T) {
	n, one, _ := markedShop(t)
	const addr = "10.96.0.11:80"
	n.Network.Claim(t, "10.96.0.11")
	l := rig.Listen(t, n.Network, addr)
	defer l.Close()
	n.StartRedirectingAgent()
	one.StartSidecar()
	WaitAnsweredBy(one, addr, "shop.Users", "canary-1-a")

	client, err := one.Network.Dial(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	go func() {
		if server, err := l.Accept(); err == nil {
			defer server.Close()
			fmt.Fprintln(server, "greeting")
			_, _ = io.Copy(io.Discard, server)
		}
	}()
	_ = client.SetDeadline(time.Now().Add(testbed.Timeout))
	if line, err := bufio.NewReader(client).ReadString('\n'); line != "greeting\n" {
		t.Errorf("the client reads %q: %v", line, err)
	}
}
