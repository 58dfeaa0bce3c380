//go:build integration

package platforms_test

import (
	"fmt"
	"maps"
	"net"
	"os"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// traffic is a loop of calls from the client pod to the ClusterIP. A failed call fails the test.
type traffic struct {
	n        *node
	conn     *grpc.ClientConn // the open connection
	answered []func() int64
	stops    []func()
}

// callOnOpenConnection starts calls on one connection.
func (n *node) callOnOpenConnection() *traffic {
	conn := n.client.Dial(clusterIP, "users.prod.svc:80")
	answered, stop := testbed.CallConstantly(n.T, conn, service)
	return &traffic{n, conn, []func() int64{answered}, []func(){stop}}
}

// andOnNewConnections adds calls that each open a connection. Such a call fails if it is not redirected.
func (c *traffic) andOnNewConnections() *traffic {
	// As with kube-proxy, the ClusterIP responds. A sidecar falls back to it during a handover if it has fewer connections
	// than during the previous one, which depends on the workers that the new connections reach.
	c.n.StartHostServer("directly", clusterIP, service)
	answered, stop := testbed.RepeatCall(c.n.T, func(int64) error {
		conn := testbed.DialFrom(c.n.T, c.n.client.Network, clusterIP)
		defer conn.Close()
		var ends peer.Peer
		if _, err := testbed.Call(c.n.T, conn, service, grpc.Peer(&ends)); err != nil {
			return err
		}
		if !ends.LocalAddr.(*net.TCPAddr).IP.IsLoopback() {
			return fmt.Errorf("the connection from %s is not redirected", ends.LocalAddr)
		}
		return nil
	})
	c.answered, c.stops = append(c.answered, answered), append(c.stops, stop)
	return c
}

// replace starts the next agent, and stops the old one once the sidecar has its configuration from the next.
func (c *traffic) replace(old *testbed.Agent, command ...string) *testbed.Agent {
	c.n.T.Helper()
	c.waitMore()
	next := c.n.startAgent(command...)
	old.Stop()
	next.WaitAccepted("prod/client-1-a", "cds", "lds")
	c.waitMore()
	return next
}

func (c *traffic) stop() {
	for _, stop := range c.stops {
		stop()
	}
}

func (c *traffic) waitMore() {
	c.n.T.Helper()
	for _, answered := range c.answered {
		testbed.WaitMoreCalls(c.n.T, answered)
	}
}

// checkFollowsEndpoints checks that the open connection follows a change of the Service's endpoints.
func (n *node) checkFollowsEndpoints(calls *traffic) {
	n.T.Helper()
	for _, servers := range [][]string{{"users-1-a"}, {"users-1-a", "users-1-b"}} {
		n.Objects = nil
		n.AddService("users", []string{"10.96.0.10"}, n.Pods[:len(servers)]...)
		n.Write()
		testbed.WaitAnsweredBy(n.T, calls.conn, service, servers...)
	}
}

// watchListeners returns a function that checks that no listener of the client's sidecar has changed since.
func (n *node) watchListeners() func() {
	counts := func() map[string]string {
		sidecar := testbed.Sidecar{Envoy: n.client.Envoy, T: n.T}
		return sidecar.Stats("listener_manager.listener_(added|modified|removed|in_place_updated)$")
	}
	before := counts()
	return func() {
		n.T.Helper()
		if after := counts(); len(before) == 0 || !maps.Equal(before, after) {
			n.T.Errorf("the listeners have changed from %v to %v", before, after)
		}
	}
}

// startHealthy starts an agent and the client's sidecar.
func (n *node) startHealthy(command ...string) *testbed.Agent {
	n.T.Helper()
	a := n.startAgent(command...)
	n.client.StartSidecar()
	n.waitHealthy(a)
	return a
}

func TestUpgradeFromTheLatestReleaseAndRollbackLoseNoCall(t *testing.T) {
	previous := harness.Release(t, tools.LatestRelease)
	n := newNode(t, routePerPod)
	a := n.startAgent(previous)
	n.client.StartSidecar()
	n.waitBalanced()
	calls, checkListeners := n.callOnOpenConnection().andOnNewConnections(), n.watchListeners()
	defer calls.stop()
	stream := testbed.OpenStreamTo(t, n.client.Dial(clusterIP, "users.prod.svc:80"), service, "users-1-a")

	a = calls.replace(a, testbed.Program)
	n.waitHealthy(a)
	a = calls.replace(a, previous)
	a.WaitPart("redirect", "on")
	n.stranger.CheckDropped(vaultAddr)
	n.waitHealthy(calls.replace(a, testbed.Program))
	testbed.CheckStreamStays(t, stream, "users-1-a")
	checkListeners()
}

// The agent has no CAP_DAC_OVERRIDE, so a file mode denies it a pin with the same error as SELinux does.
func TestAgentReplacesPinsThatItMayNotOpen(t *testing.T) {
	n := newNode(t, noRoutePerPod)
	a := n.startHealthy(testbed.Program)
	n.eachPin(func(path string) error { return os.Chmod(path, 0) })
	calls := n.callOnOpenConnection()
	defer calls.stop()
	n.checkReplacesPins(calls, a, testbed.Program)
}

// checkReplacesPins upgrades to an agent that may not open its predecessor's pins. Open connections must move to the
// new maps without a failed call, and streams must continue meanwhile.
func (n *node) checkReplacesPins(calls *traffic, old *testbed.Agent, command ...string) *testbed.Agent {
	n.T.Helper()
	stream := testbed.OpenStreamTo(n.T, n.client.Dial(clusterIP, "users.prod.svc:80"), service, "users-1-a")
	a := calls.replace(old, command...)
	a.WaitLogged("failed to open the previous agent's eBPF maps")
	n.waitHealthy(a)
	n.checkFollowsEndpoints(calls) // passes only if the connection has moved
	testbed.CheckStreamStays(n.T, stream, "users-1-a")
	return a
}

func TestSidecarsKeepTheirListenersIfTheAgentCannotReplaceThePins(t *testing.T) {
	n := newNode(t, routePerPod)
	a := n.startHealthy(testbed.Program)
	calls, checkListeners := n.callOnOpenConnection().andOnNewConnections(), n.watchListeners()
	defer calls.stop()
	a.Stop()
	n.must(os.Chmod(n.PinDir, 0))
	a = calls.replace(a, testbed.Program)
	a.WaitChecksFail("redirection", "permission denied", "agent.seLinuxType=spc_t")
	calls.waitMore()
	n.stranger.CheckDropped(vaultAddr)
	checkListeners()
}

func TestAgentWhoseProgramsAreRejectedUsesThoseOfItsPredecessor(t *testing.T) {
	n := newNode(t, routePerPod)
	a := n.startHealthy(testbed.Program)
	calls, checkListeners := n.callOnOpenConnection().andOnNewConnections(), n.watchListeners()
	defer calls.stop()
	a = calls.replace(a, testbed.ProgramWithInvalidBPF(t, "redirect", "strict"))
	a.WaitChecksFail("redirection", testbed.Rejection, "docs/reference/compatibility.md")
	n.stranger.CheckDropped(vaultAddr)
	n.checkFollowsEndpoints(calls)
	n.waitHealthy(calls.replace(a, testbed.Program))
	checkListeners()
}
