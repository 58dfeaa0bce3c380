//go:build integration

package redirect_test

import (
	"bufio"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// Without the pins, the next agent starts a new series of redirect addresses. A sidecar that kept its listeners would
// request a route table that no longer exists, and its calls could still succeed through the ClusterIP.
func TestDeletedPinsReplaceTheRedirectListenersAndCutNoConnection(t *testing.T) {
	release := harness.Release(t, tools.LatestRelease)
	for _, c := range []struct {
		name, previous string
		firstDies      bool // the agent that starts the series dies before the sidecar reconnects
	}{
		{"after the release", release, false},
		{"after the release and a crash", release, true},
		{"after this agent", testbed.Program, false},
		{"after this agent and a crash", testbed.Program, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			n, one, _ := redirectedShop(t)
			const service = "10.96.0.11:80"
			(&portsNode{RedirectNode: n}).listen(service, func(conn net.Conn) {
				_ = conn.SetDeadline(time.Time{})
				_, _ = io.Copy(conn, conn)
			})
			agent := n.StartAgentCommand(t, exec.Command(c.previous, n.AgentArgs("--source", n.Write().Source(),
				"--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir)...)).WaitReady()
			n.WaitRedirecting(agent)
			one.StartSidecar()
			sidecar := &testbed.Sidecar{Envoy: one.Envoy, T: t}
			WaitAnsweredBy(one, users4, "shop.Users", "users-1-a users-1-b")
			WaitAnsweredBy(one, service, "shop.Users", "canary-1-a")

			busy, idle := one.Dial(users4, "users"), one.Dial(users4, "users")
			stream := testbed.OpenStreamTo(t, busy, "shop.Users", "users-1-a")
			testbed.WaitAnsweredBy(t, idle, "shop.Users", "users-1-a", "users-1-b")
			checkPassedThrough := passThrough(t, one, service)
			oldClusters := sidecar.ConfigDump()
			maps.DeleteFunc(oldClusters, func(key, _ string) bool {
				hasRedirectAddress := strings.Contains(key, "/127.")
				return !strings.HasPrefix(key, "dynamic_active_clusters ") || !hasRedirectAddress
			})
			if len(oldClusters) < 2 {
				t.Fatalf("the stream and the other connection use the clusters %q", sidecar.ClusterNames())
			}

			agent.Stop()
			if err := os.RemoveAll(n.PinDir); err != nil {
				t.Fatal(err)
			}
			if c.firstDies {
				resume := harness.Pause(t, one.Envoy.Pid())
				n.StartRedirectingAgent().Kill()
				resume()
			}
			n.StartRedirectingAgent()

			rig.Eventually(t, testbed.Timeout, func() error {
				// The sidecar has one listener for each of the ports 15002 and 15004.
				if modified, _ := one.Envoy.Stat("listener_manager.listener_modified"); modified != 2 {
					return fmt.Errorf("%d listeners were replaced, want 2", modified)
				}
				// A placeholder with the same name replaces each old cluster.
				now := sidecar.ConfigDump()
				for key, cluster := range oldClusters {
					if now[key] == cluster {
						return fmt.Errorf("%s is unchanged", key)
					}
				}
				return nil
			})
			WaitAnsweredBy(one, users4, "shop.Users", "users-1-a users-1-b")
			testbed.CheckStreamStays(t, stream, "users-1-a")
			checkPassedThrough()
			// Envoy sends GOAWAY only with a response, so this call still has the old redirect address.
			who, err := testbed.Call(t, idle, "shop.Users")
			t.Logf("the next call on an idle connection returns %q: %v", who, err)
			testbed.WaitAnsweredBy(t, idle, "shop.Users", "users-1-a", "users-1-b")
			testbed.WaitAnsweredBy(t, busy, "shop.Users", "users-1-a", "users-1-b")
			testbed.CheckStreamStays(t, stream, "users-1-a")
		})
	}
}

// passThrough opens a connection that the sidecar passes through to an echo server. The result checks that it works.
func passThrough(t *testing.T, from *testbed.Caller, addr string) (check func()) {
	t.Helper()
	conn, err := from.Network.Dial(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if !conn.LocalAddr().(*net.TCPAddr).IP.IsLoopback() {
		t.Fatalf("the connection to %s is not redirected", addr)
	}
	lines := bufio.NewReader(conn)
	check = func() {
		t.Helper()
		_ = conn.SetDeadline(time.Now().Add(testbed.Timeout))
		fmt.Fprint(conn, otherPing)
		if got, err := lines.ReadString('\n'); got != otherPing {
			t.Errorf("the passed-through connection returns %q: %v", got, err)
		}
	}
	check()
	return check
}
