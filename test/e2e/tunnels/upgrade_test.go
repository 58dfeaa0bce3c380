//go:build integration

package tunnels_test

import (
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// listenerChanges selects the counters of the listeners that a sidecar has replaced, updated, removed or rejected.
const listenerChanges = "listener_manager.(listener_(modified|in_place_updated|removed)|lds.update_rejected)"

func TestUpgradeAndRollbackWithOtherListenersCutNothing(t *testing.T) {
	release, changed := harness.Release(t, tools.LatestRelease), testbed.BuildWithFaults(t)
	t.Setenv("FINGERPOST_TEST_OTHER_LISTENERS", "true")
	for _, mode := range []string{mtls.Disabled, mtls.Strict} {
		t.Run(mode, func(t *testing.T) {
			u := newUpgrade(t, mode, release)
			defer u.stop()
			a, b := u.startReleasedPod("old-1-a", bootstrapversion.Latest), u.startReleasedPod("old-1-b", bootstrapversion.Oldest)
			u.connect(a, b)
			before := u.listenerChanges(a, b)

			t.Log("running sidecars keep their listeners")
			u.takeOver(changed)
			u.check()
			u.checkKept(a, true)
			u.checkKept(b, true)

			t.Log("a new pod gets the changed listeners, and running sidecars learn of it")
			c := u.startPod(u.node.NewPod("new-1-c", mode, declare(echoPort)))
			u.connect(a, c)
			u.check()
			u.checkKept(c, false)

			t.Log("the next agent keeps them too")
			u.takeOver(changed)
			u.check()
			u.checkKept(a, true)

			t.Log("the rollback replaces only the new pod's listeners, which keep their connections")
			u.takeOver(release)
			rig.Eventually(t, testbed.Timeout, func() error {
				const draining = "listener_manager.total_listeners_draining"
				if c.Sidecar.Stats(draining)[draining] == "0" {
					return fmt.Errorf("the listeners of %s did not differ from the release's", c.ID)
				}
				return nil
			})
			u.check()
			testbed.CheckSame(t, "listener changes in the running sidecars", before, u.listenerChanges(a, b))
		})
	}
}

// The rollback replaces the outbound listeners of a sidecar that started under this agent, which then needs the long drain time.
func TestSidecarsOfTheReleaseKeepTheirListenersUnderEitherAgent(t *testing.T) {
	release := harness.Release(t, tools.LatestRelease)
	u := newUpgrade(t, mtls.Strict, release)
	defer u.stop()
	a := u.startReleasedPod("old-1-a", bootstrapversion.Latest)
	u.takeOver(testbed.Program)
	b := u.startPod(u.node.NewPod("new-1-b", mtls.Strict, declare(echoPort)))
	u.connect(a, b)
	u.check()
	u.takeOver(release)
	u.check()
	for name, n := range u.listenerChanges(a) {
		if n != "0" {
			t.Errorf("%s is %s", name, n)
		}
	}
}

// echoPort has a server that speaks first.
const echoPort = 5432

// upgrade is a node whose pods have calls, streams and other connections in flight while agents take over.
type upgrade struct {
	t      *testing.T
	node   *testbed.TLSNode
	mode   string
	pods   []*testbed.TLSPod
	checks []func()
	stops  []func()
}

func newUpgrade(t *testing.T, mode, program string) *upgrade {
	n := testbed.NewTLSNode(t, nil)
	pod := podtest.NewAgent(n.Control.Namespace, "fingerpost-", "n1")
	pod.Annotations = map[string]string{annotations.BootstrapVersion: fmt.Sprint(bootstrapversion.Latest)}
	n.API.SetReady(t, n.API.CreatePod(t, pod), true, "192.0.2.1")
	n.TakeOver(program)
	return &upgrade{t: t, node: n, mode: mode}
}

// startReleasedPod starts a pod whose drain time is a second instead of the release's ten minutes, so that a replaced
// listener would cut its connections during the test.
func (u *upgrade) startReleasedPod(name string, version int) *testbed.TLSPod {
	p := u.node.NewPod(name, u.mode, declare(echoPort), testbed.WithBootstrapVersion(fmt.Sprint(version)))
	p.Envoy.Args = []string{"--drain-time-s", "1"}
	return u.startPod(p)
}

func (u *upgrade) startPod(p *testbed.TLSPod) *testbed.TLSPod {
	u.pods = append(u.pods, serveEcho(u.t, p.StartSidecar().Serve(cartService), echoPort))
	return p
}

func (u *upgrade) takeOver(program string) {
	u.node.TakeOver(program)
	for _, p := range u.pods {
		u.node.Agent.WaitAccepted(p.ID, "lds", "cds", "rds")
	}
}

// connect opens traffic of each kind between two pods, in both directions.
func (u *upgrade) connect(a, b *testbed.TLSPod) {
	t := u.t
	way := tunneled
	if u.mode == mtls.Disabled {
		way = plaintext
	}
	for _, pair := range [][2]*testbed.TLSPod{{a, b}, {b, a}} {
		from, to := pair[0], pair[1]
		name := from.Pod.Name + "-to-" + to.Pod.Name
		service := u.node.Expose(name, servicePort("grpc", 50051), to) + ":50051"
		for _, dial := range []func() *grpc.ClientConn{
			func() *grpc.ClientConn { return from.Dial(service) },
			func() *grpc.ClientConn { return from.Dial(to.IP + ":50051") },
			func() *grpc.ClientConn { return u.node.DialSidecar(t, from.Network, service) },
		} {
			u.call(name, service, dial)
		}
		address := fmt.Sprint(to.IP, ":", echoPort)
		open := waitConnected(t, from, address, way)
		u.checks = append(u.checks, func() {
			open.checkEchoes(t)
			checkConnected(t, from, address, way)
		})
	}
}

// call makes constant calls and keeps a stream open on one connection. Its check also makes a call on a new one.
func (u *upgrade) call(name, service string, dial func() *grpc.ClientConn) {
	t := u.t
	var conn *grpc.ClientConn
	rig.Eventually(t, testbed.Timeout, func() error {
		conn = dial()
		var used peer.Peer
		_, err := testbed.Call(t, conn, cartService, grpc.Peer(&used))
		// Until the agent knows the new Service, connections bypass the sidecar, and are later reset.
		if err == nil && strings.HasSuffix(conn.Target(), service) && !used.LocalAddr.(*net.TCPAddr).IP.IsLoopback() {
			err = fmt.Errorf("%s: the connection is not redirected", name)
		}
		if err != nil {
			conn.Close()
		}
		return err
	})
	stream, err := demo.Chat(t.Context(), conn, cartService)
	must(t, err)
	answered, stop := testbed.RepeatCall(t, func(int64) error {
		time.Sleep(20 * time.Millisecond) // leaves CPU time for the agents
		if _, err := testbed.Call(t, conn, cartService); err != nil {
			return fmt.Errorf("%s at %s: %w", name, conn.Target(), err)
		}
		return nil
	})
	u.stops = append(u.stops, stop)
	u.checks = append(u.checks, func() {
		before, fresh := answered(), dial()
		defer fresh.Close()
		if _, err := testbed.Call(t, fresh, cartService); err != nil {
			t.Errorf("%s: a new connection to %s: %v", name, conn.Target(), err)
		}
		rig.Eventually(t, testbed.Timeout, func() error {
			if answered() < before+2 {
				return fmt.Errorf("%s: calls to %s have stopped", name, conn.Target())
			}
			return nil
		})
		if _, err := stream.Ask("hello"); err != nil {
			t.Errorf("%s: the stream to %s was cut: %v", name, conn.Target(), err)
		}
	})
}

func (u *upgrade) check() {
	for _, check := range u.checks {
		check()
	}
}

// stop ends the constant calls.
func (u *upgrade) stop() {
	for _, stop := range u.stops {
		stop()
	}
}

// checkKept checks whether "proxies" shows that a pod's sidecar keeps other listeners.
func (u *upgrade) checkKept(p *testbed.TLSPod, want bool) {
	u.t.Helper()
	out := u.node.Agent.Run("proxies", "-o", "json")
	var rows []agent.ProxyView
	must(u.t, json.Unmarshal([]byte(out), &rows))
	for _, row := range rows {
		isKept := strings.Contains(strings.Join(row.Outdated, "; "), "keeps its listeners")
		if row.ID == p.ID && isKept == want {
			return
		}
	}
	u.t.Errorf("want kept listeners in %s: %t\n%s", p.ID, want, out)
}

func (u *upgrade) listenerChanges(pods ...*testbed.TLSPod) map[string]string {
	all := map[string]string{}
	for _, p := range pods {
		for name, n := range p.Sidecar.Stats(listenerChanges) {
			all[name+" of "+p.ID] = n
		}
	}
	return all
}
