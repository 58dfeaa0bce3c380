//go:build integration

package tunnels_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// dialRoundRobin connects like a client of a headless Service.
func dialRoundRobin(t *testing.T, from *testbed.TLSPod, pods ...*testbed.TLSPod) *grpc.ClientConn {
	t.Helper()
	dns, state := manual.NewBuilderWithScheme("headless"), resolver.State{}
	for _, p := range pods {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: p.IP + ":50051"})
	}
	dns.InitialState(state)
	conn, err := grpc.NewClient("headless:///cart", grpc.WithResolvers(dns),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			return from.Network.Dial(ctx, "tcp", addr)
		}))
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// waitCluster waits until connections to a pod's gRPC port make the caller's sidecar use a cluster with the prefix.
func waitCluster(t *testing.T, from, to *testbed.TLSPod, prefix string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		conn := from.Dial(to.IP + ":50051")
		defer conn.Close()
		if _, err := testbed.Call(t, conn, cartService); err != nil {
			return err
		}
		for line := range strings.Lines(from.Sidecar.Admin(t, "/clusters")) {
			if strings.HasPrefix(line, prefix) && strings.Contains(line, "::"+to.IP+":") {
				return nil
			}
		}
		return fmt.Errorf("%s has no cluster %s for %s", from.ID, prefix, to.ID)
	})
}

func TestRoundRobinClientLosesNoCallWhenAPodStops(t *testing.T) {
	for _, mode := range []string{mtls.Disabled, mtls.Strict} {
		t.Run(mode, func(t *testing.T) {
			n := testbed.NewTLSNode(t, nil)
			a := n.NewPod("cart-1-a", mode).StartSidecar().Serve(cartService)
			b := n.NewPod("cart-1-b", mode).StartSidecar().Serve(cartService)
			web := n.NewPod("web-1-a", mode).StartSidecar()
			n.Agent.WaitProviderIn(n.API.NS, cartService, "cart-1-a cart-1-b, 0 conflicting")
			if mode == mtls.Strict {
				waitCluster(t, web, a, "tunnel/")
				waitCluster(t, web, b, "tunnel/")
			}
			conn := dialRoundRobin(t, web, a, b)
			testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-a", "cart-1-b")
			answered, stop := testbed.CallConstantly(t, conn, cartService)
			defer stop()

			t.Log("readiness does not matter, also through port 15001")
			n.API.SetReady(t, b.Pod, false)
			n.Agent.WaitProviderIn(n.API.NS, cartService, "cart-1-a, 0 conflicting")
			testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-a", "cart-1-b")
			testbed.WaitAnsweredBy(t, web.Dial(b.IP+":50051"), cartService, "cart-1-b")
			if clusters := web.Sidecar.Admin(t, "/clusters"); strings.Contains(clusters, "to/127.") {
				t.Errorf("the sidecar parses connections to pod IPs:\n%s", clusters)
			}
			testbed.WaitAnsweredBy(t, n.DialSidecar(t, web.Network, b.IP+":50051"), cartService, "cart-1-b")

			t.Log("the server stops before Kubernetes knows")
			a.Server.GracefulStop()
			testbed.WaitMoreCalls(t, answered)
			testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-b")
			testbed.WaitMoreCalls(t, answered)
		})
	}
}

// A connection to an identity port cannot be tunneled, so it does not see the server's GOAWAY.
func TestProxiedConnectionEndsWhenItsPodTerminates(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	start := func(id string) *testbed.TLSPod {
		p := n.NewPod(id, mtls.Strict, podtest.Annotation(annotations.IdentityPorts, "50051"))
		return p.StartSidecar().Serve(cartService)
	}
	a, b := start("cart-1-a"), start("cart-1-b")
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	waitCluster(t, web, a, "to/")
	waitCluster(t, web, b, "to/")
	conn := dialRoundRobin(t, web, a, b)
	n.API.SetReady(t, b.Pod, false)
	n.Agent.WaitProviderIn(n.API.NS, cartService, "cart-1-a, 0 conflicting")
	stream := testbed.OpenStreamTo(t, web.Dial(a.IP+":50051"), cartService, "cart-1-a")
	testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-a", "cart-1-b")
	_, stop := testbed.CallConstantly(t, conn, cartService)
	defer stop()

	n.API.Terminate(t, a.Pod)
	rig.Eventually(t, testbed.Timeout, func() error {
		c, err := web.Network.Dial(t.Context(), "tcp", a.IP+":50051")
		if err == nil {
			return errors.Join(errors.New("a connection to the terminating pod is accepted"), c.Close())
		} else if !errors.Is(err, syscall.ECONNREFUSED) {
			return err
		}
		return nil
	})
	testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-b")
	testbed.CheckStreamStays(t, stream, "cart-1-a")
	a.Server.Stop()
	testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-b")
}

// The connection bypasses the permissive sidecar, so it is in no call metrics.
func TestStatusWarnsOfCallsToPodIPsThatStrictModeWouldReject(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart := n.NewPod("cart-1-a", mtls.Disabled).Serve(cartService)
	web := n.NewPod("web-1-a", "").StartSidecar()
	testbed.WaitAnsweredBy(t, web.Dial(cart.IP+":50051"), cartService, "cart-1-a")
	rig.Eventually(t, testbed.Timeout, func() error {
		out, _, _ := testbed.RunCommand(t, "tls", "status", "--admin-socket", n.AdminSocket)
		if !strings.Contains(out, "would reject its calls to "+n.API.NS+"/Deployment/cart") {
			return fmt.Errorf("no warning in:\n%s", out)
		}
		return nil
	})
	n.LabelNamespace(mtls.Strict)
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, err := testbed.Call(t, web.Dial(cart.IP+":50051"), cartService); !strings.Contains(fmt.Sprint(err), "strict mode") {
			return fmt.Errorf("the call of a strict pod ends with %w", err)
		}
		return nil
	})
}
