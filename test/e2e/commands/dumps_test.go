//go:build integration

package commands_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

const dumpDir = "../../../agent/kube/testdata/cluster-dumps"

// dumpCounts holds the expected number of pods and owners in a dump, by namespace.
type dumpCounts struct {
	Serving, Draining, Owners map[string]int
}

// check compares the agent's state with the expected counts.
func (f *dumpCounts) check(a *testbed.Agent) error {
	owners, pods := map[string]int{}, map[string]int{}
	for _, o := range a.Owners() {
		owners[o.Namespace]++
		for _, p := range o.Pods {
			ns, _, _ := strings.Cut(p, "/")
			pods[ns]++
		}
	}
	if !maps.Equal(owners, f.Owners) {
		return fmt.Errorf("owners are %v, want %v", owners, f.Owners)
	}
	want, serving, draining := maps.Clone(f.Serving), 0, 0
	for _, n := range f.Serving {
		serving += n
	}
	for ns, n := range f.Draining {
		want[ns] += n
		draining += n
	}
	if !maps.Equal(pods, want) {
		return fmt.Errorf("pods are %v, want %v", pods, want)
	}
	if s := a.Status(); s.Pods != serving+draining {
		return fmt.Errorf("status counts %d pods, want %d", s.Pods, serving+draining)
	}
	_, metrics, err := a.Get("/metrics")
	if err != nil {
		return err
	}
	for state, n := range map[string]int{"serving": serving, "draining": draining} {
		if line := fmt.Sprintf("fingerpost_pods{state=%q} %d\n", state, n); !strings.Contains(metrics, line) {
			return fmt.Errorf("the metrics do not say %s", line)
		}
	}
	// The pods of namespace pay declare these two services by annotation.
	for _, name := range []string{"pay.v1.Payments", "pay.v1.Refunds"} {
		states := map[string]int{}
		for _, s := range a.Services() {
			if s.Name == name && s.Namespace == "pay" {
				for _, e := range s.Endpoints {
					states[e.State]++
				}
			}
		}
		if states["serving"] != f.Serving["pay"] || states["draining"] != f.Draining["pay"] {
			return fmt.Errorf("endpoints of %s are %v, want %d serving and %d draining", name, states, f.Serving["pay"], f.Draining["pay"])
		}
	}
	return nil
}

func TestDumpsOfARealClusterAreServedWhileNoPodIsReachable(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(dumpDir, "facts.json"))
	if err != nil {
		t.Fatal(err)
	}
	var facts map[string]*dumpCounts
	if err := json.Unmarshal(text, &facts); err != nil {
		t.Fatal(err)
	}
	for name, hole := range map[string]bool{"unreachable": false, "black hole": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, s := testbed.NewManifest(t), testbed.NewNode(t)
			put := func(dump string) {
				text, err := os.ReadFile(filepath.Join(dumpDir, dump+".yaml"))
				if err != nil {
					t.Fatal(err)
				}
				w.WriteText(string(text))
			}
			put("steady")
			a := s.StartAgentCommand(t, testbed.IsolatedCommand(t, hole, testbed.Program, s.AgentArgs("--source", w.Source(), "--node-name", "fp-worker")...)).WaitLive()
			// The agent becomes ready after at most 10 s, even if no pod answers.
			rig.Eventually(t, 20*time.Second, func() error {
				code, body, err := a.Get("/ready")
				if err == nil && code != 200 {
					err = fmt.Errorf("/ready: %s", body)
				}
				return err
			})
			c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "pay/client"}})
			c.MustSubscribe(xds.Cluster)
			c.MustSubscribe(xds.Endpoint, "pay/pay.v1.Payments")
			// This sequence covers each transition between two dumps once.
			for _, dump := range []string{"steady", "rollout", "steady", "drain", "rollout", "drain", "steady"} {
				put(dump)
				f := facts[dump]
				rig.Eventually(t, testbed.Timeout, func() error {
					if err := f.check(a); err != nil {
						return fmt.Errorf("%s: %w", dump, err)
					}
					return nil
				})
				c.WaitUntil(func() error {
					got, err := testbed.EndpointsIn(c.Memory(), "pay/pay.v1.Payments")
					if want := f.Serving["pay"] + f.Draining["pay"]; err == nil && len(got) != want {
						err = fmt.Errorf("%s: the client has endpoints %v, want %d", dump, got, want)
					}
					return err
				})
			}
			c.WaitUntil(func() error {
				want := []string{"at/api.pay:8443/pay.v1.Payments", "at/api.pay:8443/pay.v1.Refunds", "at/mainframe.pay:7000", "pay/pay.v1.Payments", "pay/pay.v1.Refunds"}
				isForHTTP := func(name string) bool { return strings.HasSuffix(name, "/") }
				if got := slices.DeleteFunc(c.ResourceNames(xds.Cluster), isForHTTP); !slices.Equal(got, want) {
					return fmt.Errorf("the client has the gRPC clusters %v, want %v", got, want)
				}
				return nil
			})
			if got := c.Removals(); len(got) != 0 {
				t.Errorf("removed: %v", got)
			}
			if st := a.Status(); st.Gate != "open" || st.Source.Error != "" || st.Nacks != 0 {
				t.Errorf("status: %+v", st)
			}
			why, failed := map[bool]string{false: "unreachable: ", true: "silent: connection timed out"}[hole], 0
			for _, o := range a.Owners() {
				if o.Knowledge == "failed" {
					failed++
					if !strings.Contains(o.Reason, why) {
						t.Errorf("%s has failed because of %q, want %q", o.Name, o.Reason, why)
					}
				}
			}
			if failed == 0 {
				t.Error("no collect has failed, so no pod was queried")
			}
		})
	}
}
