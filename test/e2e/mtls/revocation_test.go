//go:build integration

package mtls_test

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func pingEcho(c net.Conn) error {
	_ = c.SetDeadline(time.Now().Add(testbed.Timeout))
	_, err := c.Write([]byte("ping"))
	if err == nil {
		_, err = io.ReadFull(c, make([]byte, len("ping")))
	}
	return err
}

// connectToEcho returns a working connection to a port of serveEcho.
func connectToEcho(t *testing.T, from *testbed.TLSPod, addr string) (c net.Conn) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() (err error) {
		if c, err = from.Network.Dial(t.Context(), "tcp", addr); err == nil {
			if err = pingEcho(c); err != nil {
				c.Close()
			}
		}
		return err
	})
	t.Cleanup(func() { c.Close() })
	return c
}

// waitIdleConnectionEnds waits, without sending anything, until a connection is closed.
func waitIdleConnectionEnds(t *testing.T, what string, c net.Conn) {
	t.Helper()
	_ = c.SetDeadline(time.Now().Add(testbed.Timeout))
	if _, err := c.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("%s stays open: %v", what, err)
	}
}

func TestTunnelsCloseWhenRulesNoLongerAllowThem(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	t.Cleanup(func() { kubectl(n, "", "delete", "-f", authorizationManifest) })
	n.RestartAgent()
	cart := n.NewPod("cart-1-a", mtls.Strict, func(p *corev1.Pod) {
		c := &p.Spec.Containers[0]
		c.Ports = append(c.Ports, corev1.ContainerPort{ContainerPort: 5432}, corev1.ContainerPort{ContainerPort: 6379})
	}).StartSidecar()
	sql, cache := serveEcho(t, cart, 5432), serveEcho(t, cart, 6379)
	cart.Serve(cartService, echoCaller)
	web, ads := n.NewPod("web-1-a", mtls.Strict).StartSidecar(), n.NewPod("ads-1-a", mtls.Strict).StartSidecar()
	allowWeb := func(ports ...int32) {
		policy := authz.New(n.API.NS, "cart", authz.ModeEnforce, authz.TargetOf("Deployment/cart"))
		name := &authz.Reference{Name: "web"}
		policy.Spec.Rules = []authz.Rule{{
			Name:    "methods",
			Sources: []authz.Source{{Type: authz.TypeServiceAccount, ServiceAccount: name}},
			GRPC:    []authz.GRPCService{{Service: cartService, Methods: []string{"Say"}}},
		}, {
			Name:    "ports",
			Sources: []authz.Source{{Type: authz.TypeWorkload, Workload: name}},
			Ports:   ports,
		}}
		manifest, err := json.Marshal(policy)
		must(t, err)
		kubectl(n, string(manifest), "apply", "-f", "-")
	}

	webSQL, webCache, adsSQL := connectToEcho(t, web, sql), connectToEcho(t, web, cache), connectToEcho(t, ads, sql)
	byPodIP := web.Dial(cart.IP + ":50051")
	waitSeenAs(t, byPodIP, cartService, map[string]string{"cart-1-a": "web"})
	tunneled := testbed.OpenStreamTo(t, byPodIP, cartService, "cart-1-a")
	ordinary := testbed.OpenStreamTo(t, web.Sidecar.Conn, cartService, "cart-1-a")
	answered, stop := testbed.CallConstantly(t, web.Sidecar.Conn, cartService)

	t.Log("enforce")
	allowWeb(5432, 6379)
	waitIdleConnectionEnds(t, "the connection of a denied caller", adsSQL)
	ended := make(chan error, 1)
	go func() { ended <- tunneled.RecvMsg(&wrapperspb.StringValue{}) }()
	select {
	case err := <-ended:
		t.Log("the tunneled stream ended with", err)
	case <-time.After(testbed.Timeout):
		t.Fatal("a tunneled gRPC stream bypasses the method rule")
	}
	waitSeenAs(t, byPodIP, cartService, map[string]string{"cart-1-a": "web"})
	must(t, pingEcho(webSQL))

	t.Log("the rules change while the agent is down")
	n.Agent.Stop()
	n.Agent = nil
	allowWeb(6379)
	withoutAgent := connectToEcho(t, web, sql)
	n.RestartAgent()
	waitIdleConnectionEnds(t, "a connection from before the restart", webSQL)
	waitIdleConnectionEnds(t, "a connection that opened without an agent", withoutAgent)

	must(t, pingEcho(webCache))
	testbed.CheckStreamStays(t, ordinary, "cart-1-a")
	testbed.WaitMoreCalls(t, answered)
	stop()
	if failures := n.Agent.Status().Failures; len(failures) > 0 {
		t.Errorf("the agent reports %v", failures)
	}
}
