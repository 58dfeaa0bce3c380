//go:build integration

package mtls_test

import (
	"testing"

	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestTracingOfRedirectedAndEncryptedCalls(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	collector := testbed.StartCollector(t, n.Address)
	n.RestartAgent("--tracing", collector.Flag, "--tracing-sample-rate", "0")
	server := n.NewPod("cart-1-a", mtls.Permissive).StartSidecar().Serve(cartService, testbed.EchoTraceHeaders())
	clusterIP := n.AddService("cart", server)
	web := n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	for i, conn := range []*grpc.ClientConn{n.DialSidecar(t, web.Network, "cart:80"), web.Dial(clusterIP)} {
		rig.Eventually(t, testbed.Timeout, func() error {
			_, err := testbed.Call(t, conn, cartService)
			return err
		})
		testbed.CheckTracing(t, collector, conn, cartService, 10*(i+1), "web")
	}
	waitOutput(n, "explain call -o wide /shop.v1.Cart/Say --from "+web.ID, `mTLS`)

	// A new agent sends no listeners, which would drain connections.
	before := web.Sidecar.Stats("listener_manager.listener_modified")
	n.RestartAgent("--tracing", collector.Flag, "--tracing-sample-rate", "0")
	n.Agent.WaitAccepted(web.ID)
	testbed.CheckTracing(t, collector, web.Dial(clusterIP), cartService, 30, "web")
	testbed.CheckSame(t, "listener updates", before, web.Sidecar.Stats("listener_manager.listener_modified"))
}
