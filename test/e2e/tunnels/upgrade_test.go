//go:build integration

package tunnels_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// addOldAgentPod adds the pod that represents a v0.2.0 agent on the node.
func addOldAgentPod(n *testbed.TLSNode) *corev1.Pod { return addAgentPod(n, nil) }

func addNewAgentPod(n *testbed.TLSNode) *corev1.Pod {
	return addAgentPod(n, map[string]string{annotations.BootstrapVersion: fmt.Sprint(bootstrapversion.Latest)})
}

func addAgentPod(n *testbed.TLSNode, annotated map[string]string) *corev1.Pod {
	pod := podtest.NewAgent(n.Control.Namespace, "fingerpost-", "n1")
	pod.Annotations = annotated
	return n.API.SetReady(n.T, n.API.CreatePod(n.T, pod), true, "192.0.2.1")
}

// callEachOther makes constant calls from each pod to each other pod: by ClusterIP, by pod IP and through port 15001.
// check waits for more calls on those connections, and makes one on a new connection.
func callEachOther(t *testing.T, n *testbed.TLSNode, pods ...*testbed.TLSPod) (check, stop func()) {
	var checks, stops []func()
	for _, to := range pods {
		service := n.Expose(to.Pod.Name, servicePort("grpc", 50051), to) + ":50051"
		for _, from := range pods {
			if from == to {
				continue
			}
			for _, dial := range []func() *grpc.ClientConn{
				func() *grpc.ClientConn { return from.Dial(service) },
				func() *grpc.ClientConn { return from.Dial(to.IP + ":50051") },
				func() *grpc.ClientConn { return n.DialSidecar(t, from.Network, service) },
			} {
				var conn *grpc.ClientConn
				rig.Eventually(t, testbed.Timeout, func() error {
					conn = dial()
					var used peer.Peer
					_, err := testbed.Call(t, conn, cartService, grpc.Peer(&used))
					// Until the agent knows the new Service, connections bypass the sidecar, and are later reset.
					if err == nil && strings.HasSuffix(conn.Target(), service) && !used.LocalAddr.(*net.TCPAddr).IP.IsLoopback() {
						err = fmt.Errorf("the connection from %s to %s is not redirected", from.ID, service)
					}
					if err != nil {
						conn.Close()
					}
					return err
				})
				answered, stop := testbed.RepeatCall(t, func(int64) error {
					time.Sleep(20 * time.Millisecond) // leaves CPU time for the agents
					if _, err := testbed.Call(t, conn, cartService); err != nil {
						return fmt.Errorf("from %s to %s: %w", from.ID, conn.Target(), err)
					}
					return nil
				})
				stops = append(stops, stop)
				checks = append(checks, func() {
					before, fresh := answered(), dial()
					defer fresh.Close()
					if _, err := testbed.Call(t, fresh, cartService); err != nil {
						t.Errorf("a new connection from %s to %s: %v", from.ID, conn.Target(), err)
					}
					rig.Eventually(t, testbed.Timeout, func() error {
						if answered() < before+2 {
							return fmt.Errorf("calls from %s to %s have stopped", from.ID, conn.Target())
						}
						return nil
					})
				})
			}
		}
	}
	all := func(fs []func()) func() {
		return func() {
			for _, f := range fs {
				f()
			}
		}
	}
	return all(checks), all(stops)
}

func TestSidecarsOfBothVersionsCallEachOtherDuringAnUpgradeAndRollback(t *testing.T) {
	release := harness.Release(t, harness.SecondRelease)
	for _, mode := range []string{mtls.Disabled, mtls.Permissive, mtls.Strict} {
		t.Run(mode, func(t *testing.T) {
			n := testbed.NewTLSNode(t, nil)
			var pods []*testbed.TLSPod
			start := func(program string) {
				n.TakeOver(program)
				for _, p := range pods {
					n.Agent.WaitAccepted(p.ID, "lds", "cds", "rds")
				}
			}
			oldAgent := addOldAgentPod(n)
			start(release)
			// The injection policy is upgraded first, so new pods can start under the old agent.
			old := n.NewPod("old-1-a", mode, testbed.WithOldSidecar, declare(5432))
			a, b := n.NewPod("new-1-a", mode, declare(5432)), n.NewPod("new-1-b", mode)
			for _, p := range []*testbed.TLSPod{old, a, b} {
				pods = append(pods, serveEcho(t, p.StartSidecar().Serve(cartService), 5432))
			}
			check, stop := callEachOther(t, n, pods...)
			defer stop()
			listeners := old.Sidecar.Stats("listener_manager.listener_(added|modified)")
			checkTCP := func(way string) {
				t.Helper()
				switch {
				case mode == mtls.Disabled:
					checkConnected(t, b, a.IP+":5432", plaintext)
				case way == tunneled || mode == mtls.Permissive:
					waitConnected(t, b, a.IP+":5432", way)
				}
				if mode != mtls.Strict {
					checkConnected(t, b, old.IP+":5432", plaintext)
					checkConnected(t, old, a.IP+":5432", plaintext)
				}
			}

			for _, step := range []string{"upgrade", "upgrade after a rollback"} {
				t.Log(step)
				newAgent := addNewAgentPod(n)
				start(testbed.Program)
				check()
				checkTCP(plaintext) // the old agent may take the node back
				n.API.Remove(t, oldAgent)
				checkTCP(tunneled)
				check()

				t.Log("rollback")
				oldAgent = addOldAgentPod(n)
				start(harness.Release(t, releasetest.SixthRelease)) // v0.2.0 cannot serve today's fallback
				start(release)
				n.API.Remove(t, newAgent)
				check()
				checkTCP(plaintext)
			}
			testbed.CheckSame(t, fmt.Sprint("listeners of ", old.ID), listeners, old.Sidecar.Stats("listener_manager.listener_(added|modified)"))
		})
	}
}

// waitTunnelKind waits until new tunnels to port 6000 are raw, or use CONNECT. Only a raw tunnel outlives the server's
// half-close.
func waitTunnelKind(t *testing.T, from, to *testbed.TLSPod, wantRaw bool) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		l := listen(t, to, 6000).(*net.TCPListener)
		defer l.Close()
		client, err := dialTCP(t, from, l.Addr().String())
		if err != nil {
			return err
		}
		defer client.Close()
		deadline := time.Now().Add(5 * time.Second)
		must(t, l.SetDeadline(deadline))
		server, err := l.AcceptTCP()
		if err != nil {
			return err
		}
		defer server.Close()
		if !strings.HasPrefix(server.RemoteAddr().String(), to.IP+":") {
			return fmt.Errorf("the connection from %s to %s is not tunneled", from.ID, to.ID)
		}
		if err := errors.Join(client.SetDeadline(deadline), server.SetDeadline(deadline), server.CloseWrite()); err != nil {
			return err
		}
		_, _ = io.ReadAll(client) // these fail with CONNECT
		_, _ = io.WriteString(client, "x")
		if _, err = server.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) || (err == nil) != wantRaw {
			return fmt.Errorf("from %s to %s: want a raw tunnel: %t; read after the half-close: %v", from.ID, to.ID, wantRaw, err)
		}
		return nil
	})
}

func TestPodsCallEachOtherDuringAnUpgradeFromTheThirdReleaseAndRollback(t *testing.T) {
	release := harness.Release(t, tools.ThirdRelease)
	for _, mode := range []string{mtls.Permissive, mtls.Strict} {
		t.Run(mode, func(t *testing.T) { upgradeToRawTunnelsAndBack(t, release, mode) })
	}
}

func upgradeToRawTunnelsAndBack(t *testing.T, release, mode string) {
	n := testbed.NewTLSNode(t, nil)
	oldAgent := addAgentPod(n, map[string]string{annotations.BootstrapVersion: "4"})
	n.TakeOver(release)
	// Injection is upgraded before the agents, so a and b already have the new bootstrap.
	ports := declare(5432, 6000)
	old := n.NewPod("old-1-a", mode, ports, testbed.WithBootstrapVersion("4"))
	a, b := n.NewPod("new-1-a", mode, ports), n.NewPod("new-1-b", mode, ports)
	pods := []*testbed.TLSPod{old, a, b}
	for _, p := range pods {
		serveEcho(t, p.StartSidecar().Serve(cartService), 5432)
	}
	checkCalls, stop := callEachOther(t, n, pods...)
	defer stop()
	start := func(program string) {
		n.TakeOver(program)
		for _, p := range pods {
			n.Agent.WaitAccepted(p.ID, "lds", "cds", "rds")
		}
	}
	var open []*connection
	check := func(step string, isRaw bool) {
		t.Log(step)
		for _, pair := range [][2]*testbed.TLSPod{{a, b}, {a, old}, {old, a}} {
			from, to := pair[0], pair[1]
			waitTunnelKind(t, from, to, isRaw && to == b)
			open = append(open, waitConnected(t, from, to.IP+":5432", tunneled))
		}
		checkCalls()
		for _, c := range open {
			c.checkEchoes(t)
		}
	}
	check("before the upgrade", false)
	const listenerChanges = "listener_manager.listener_(added|modified)"
	listeners := old.Sidecar.Stats(listenerChanges)

	newAgent := addNewAgentPod(n)
	start(testbed.Program)
	check("the old agent may take the node back", false)
	n.API.Remove(t, oldAgent)
	check("upgraded", true)

	setAnnotation(t, n, newAgent, annotations.BootstrapVersion, "4")
	open = nil // a rollback may end open tunnels
	a.Sidecar.WaitFor(t, testbed.Timeout, func() error {
		const active = "/config_dump?resource=dynamic_listeners&mask=active_state&name_regex=capture-tunnel"
		if l := a.Sidecar.Admin(t, active); !strings.Contains(l, "tunnel/") || strings.Contains(l, "/raw") {
			return fmt.Errorf("the listener requests clusters that the release does not serve: %s", l)
		}
		return nil
	})
	check("prepared for the rollback", false)
	open = nil
	start(release)
	check("rolled back", false)
	testbed.CheckSame(t, "listeners of "+old.ID, listeners, old.Sidecar.Stats(listenerChanges))
}
