//go:build integration

package sidecars_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// The agent publishes a cluster that Envoy rejects. "fingerpost proxies" shows Envoy's error, even after the agent is
// restarted or replaced. No call fails, and other updates reach Envoy.
func TestRejectedClusterIsShownAfterAgentRestarts(t *testing.T) {
	harness.Tool(t, "envoy")
	bin := testbed.BuildWithFaults(t) // see agent/internal/publish/fault_inject.go
	const rejectedCluster = "prod/shop.v1.Cart"
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		t.Parallel()
		w, s := testbed.NewShop(t), testbed.NewNode(t)
		faults := filepath.Join(t.TempDir(), "faults")
		launch := func() *testbed.Agent {
			cmd := exec.Command(bin, s.AgentArgs("--source", w.Source(), "--takeover")...)
			cmd.Env = append(os.Environ(), "FINGERPOST_TEST_FAULTS="+faults)
			a := s.StartAgentCommand(t, cmd)
			s.UseOwnSocket(t, a)
			return a
		}
		a := launch().WaitReady()
		conf, errs, code := testbed.RunCommand(t, "bootstrap", "--format", "envoy", "--ads-socket", s.ADSSocket, "--node-id", "prod/web", "--api", api)
		if code != 0 {
			t.Fatal(errs)
		}
		e := &testbed.Sidecar{Envoy: harness.StartEnvoy(t, conf, harness.EnvoyOptions{Refuses: true}), T: t}
		e.WaitReady(t, testbed.Timeout)
		e.Conn = testbed.Dial(t, fmt.Sprintf("passthrough:127.0.0.1:%d", s.EgressPort))
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
		a.WaitAccepted("prod/web", "cds", "eds", "lds", "rds")
		answered, stop := testbed.CallConstantly(t, e.Conn, "shop.v1.Cart")
		cds := func() (status ads.TypeStatus) {
			for _, p := range a.Proxies() {
				if p.ID == "prod/web" {
					status = p.Types["cds"]
				}
			}
			return status
		}
		good := cds().Acked

		waitRejectionShown := func() {
			t.Helper()
			rig.Eventually(t, testbed.Timeout, func() error {
				s := cds()
				if s.Nack == nil || !strings.Contains(s.Nack.Error, rejectedCluster) || len(s.Withheld) != 1 || s.Withheld[0].Name != rejectedCluster {
					return fmt.Errorf("the rejection is not shown: %+v", s)
				}
				if s.Acked == s.Nack.Version {
					t.Errorf("the rejected version %s is shown as accepted", s.Acked)
				}
				if table := a.Run("proxies"); !strings.Contains(table, "rejected (1 withheld)") || !strings.Contains(table, rejectedCluster) {
					return fmt.Errorf("proxies: %s", table)
				}
				return nil
			})
		}
		news := 0
		checkOtherUpdates := func() {
			t.Helper()
			news++
			name := fmt.Sprintf("shop.v1.New%d", news)
			w.Serve(fmt.Sprintf("new%d-1-a", news), []string{name})
			w.Serve(fmt.Sprintf("cart-1-more%d", news), []string{"shop.v1.Cart"}) // a new endpoint of the rejected cluster
			w.Write()
			testbed.WaitAnsweredBy(t, e.Conn, name, fmt.Sprintf("new%d-1-a", news))
			rig.Eventually(t, testbed.Timeout, func() error {
				if hosts, err := e.Endpoints(rejectedCluster); err != nil || len(hosts) != 2+news {
					return fmt.Errorf("endpoints %v, %v", hosts, err)
				}
				return nil
			})
			testbed.WaitMoreCalls(t, answered)
		}

		if err := os.WriteFile(faults, []byte(rejectedCluster), 0o644); err != nil {
			t.Fatal(err)
		}
		waitRejectionShown()
		if got := cds().Acked; got != good {
			t.Errorf("shown as accepted: %q, last accepted: %q", got, good)
		}
		checkOtherUpdates()
		other := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: api == "delta", Node: &corev3.Node{Id: "prod/other"}})
		other.MustSubscribe(xds.Cluster)
		rig.Eventually(t, testbed.Timeout, func() error {
			text := other.Memory().Resources[xds.Cluster][rejectedCluster]
			if text.Body == nil || strings.Contains(string(text.Body.GetValue()), "eds_config") {
				return errors.New("a client that accepts the cluster does not have it")
			}
			return nil
		})
		other.Stop()

		accepted := cds().Acked
		a.Kill()
		testbed.WaitMoreCalls(t, answered)
		a = launch().WaitReady()
		waitRejectionShown()
		// A state-of-the-world client tells the new agent which version it accepted last.
		if got := cds().Acked; api == "sotw" && got != accepted {
			t.Errorf("after a restart: shown as accepted: %q, last accepted: %q", got, accepted)
		}
		checkOtherUpdates()
		b := launch().WaitReady()
		b.WaitTakeover("on")
		a.Stop()
		a = b
		waitRejectionShown()
		checkOtherUpdates()

		if err := os.Remove(faults); err != nil {
			t.Fatal(err)
		}
		rig.Eventually(t, testbed.Timeout, func() error {
			if s := cds(); s.Nack != nil || s.Withheld != nil || s.Acked == "" || s.Acked != s.Sent {
				return fmt.Errorf("the rejection is still shown: %+v", s)
			}
			return nil
		})
		checkOtherUpdates()
		stop()
		if st := a.Status(); st.Nacks != 0 {
			t.Errorf("%d responses are rejected", st.Nacks)
		}
	})
}
