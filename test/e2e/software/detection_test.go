//go:build integration

package software_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestDatabasesOnUnmarkedPortsAreNotDetected(t *testing.T) {
	c := newCluster(t, direct, nil) // the servers need no sidecars
	c.RestartAgent("--balance-detected-ports")
	c.client.StartSidecar()
	postgres := c.deploy("orders", corev1.ServicePort{Port: 5432}, postgreSQLServer)
	redis := c.deploy("cache", corev1.ServicePort{Port: 6379}, redisServer)
	c.waitForQueries(postgres)
	use := func() {
		c.perform([]target{postgres.byClusterIP}, postgreSQLOperations[:2])
		c.perform([]target{redis.byClusterIP}, redisOperations[:4])
	}
	use()

	// Once a later port is detected, the agent has examined the databases' traffic too.
	port := corev1.ServicePort{Port: 50051}
	cart := c.expose("cart", port, c.startPod("cart-1-a", []corev1.ServicePort{port}, nil).Serve("shop.Cart"))
	conn := c.client.Dial(cart.byClusterIP.address())
	if _, err := testbed.Call(t, conn, "shop.Cart"); err != nil {
		t.Fatal(err)
	}
	conn.Close()
	c.client.WaitRedirected(cart.byClusterIP.address())

	use()
	if n := *testbed.Query[[]agent.ProxyView](t, c.Agent, "proxies")[0].Calls.Connections; n != 1 {
		t.Errorf("%d connections reached the sidecar, want only the one to the gRPC server", n)
	}
	if ports := c.Agent.Status().Unbalanced; len(ports) > 0 {
		t.Errorf("reported as gRPC: %v", ports)
	}
}
