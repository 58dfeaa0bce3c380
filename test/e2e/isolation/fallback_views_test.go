//go:build integration

package isolation_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

const fallbackNote = "/cart fell back to the ClusterIP"

var fallbackViews = []string{"top", "top --by pod", "calls", "explain workload prod/cart"}

// startWithCaller is like start, with only the Service cart, and a pod for the sidecar.
func startWithCaller(t *testing.T) (*testbed.RouteNode, *service) {
	n, _, services := start(t, map[string]options{"cart": {}})
	caller, _ := n.Serve("web-1-0", nil)
	caller.Name = "web"
	n.AddService("web", caller)
	n.Apply()
	return n, services["cart"]
}

func (s *service) stopPods() {
	for _, pod := range s.pods {
		pod.Stop()
	}
}

// callTimes makes successful calls, and returns their number by server.
func callTimes(t *testing.T, conn *grpc.ClientConn, times int) map[string]int {
	t.Helper()
	servers := map[string]int{}
	for range times {
		server, err := demo.Say(testbed.WithTimeout(t), conn, cart)
		must(t, err)
		servers[server]++
	}
	return servers
}

// waitCounted waits until an agent has counted successful calls, and checks how many of them fell back.
func waitCounted(t *testing.T, a *testbed.Agent, wantCalls, wantFallbacks uint64) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		_, body, err := a.Get("/calls")
		if err != nil {
			return err
		}
		var reports []callstats.Report
		if err := json.Unmarshal([]byte(body), &reports); err != nil {
			return err
		}
		var calls, fallbacks uint64
		for _, row := range reports[0].Rows {
			fallbacks += row.ClusterIPFallbacks
			for _, o := range row.Outcomes {
				calls += o.Total
			}
		}
		if calls != wantCalls || fallbacks != wantFallbacks {
			return fmt.Errorf("%d of %d calls fell back, want %d of %d", fallbacks, calls, wantFallbacks, wantCalls)
		}
		return nil
	})
}

// view returns the output of a command, which may also print warnings.
func view(t *testing.T, a *testbed.Agent, command string) string {
	stdout, stderr, _ := testbed.RunCommand(t, append(strings.Fields(command), "--admin-socket", a.AdminSocket)...)
	return stdout + stderr
}

func checkNote(t *testing.T, a *testbed.Agent, want bool) {
	t.Helper()
	for _, command := range fallbackViews {
		if out := view(t, a, command); strings.Contains(out, fallbackNote) != want {
			t.Errorf("%s: want the note: %t, got:\n%s", command, want, out)
		}
	}
}

// The calls succeed, so only a note can show that they are no longer load-balanced.
func TestViewsReportOnlyCallsToTheClusterIP(t *testing.T) {
	n, s := startWithCaller(t)
	const unseen = "cart-1-3"
	pod, server := n.Serve(unseen, []string{cart})
	s.pods = append(s.pods, server)
	pods := slices.DeleteFunc(slices.Clone(n.Pods), func(p *corev1.Pod) bool { return p.Name == "web" })
	n.ServiceObjects["cart"][1] = testbed.NewService("cart", 1, "api", pods...)[1] // the EndpointSlice
	n.Pods = slices.DeleteFunc(n.Pods, func(p *corev1.Pod) bool { return p == pod })
	n.Apply()
	if servers := callTimes(t, s.conn, 60); servers[unseen] == 0 {
		t.Fatalf("the pod that the agent has not seen got no calls: %v", servers)
	}
	waitCounted(t, n.Agent, 60, 0)
	checkNote(t, n.Agent, false)

	s.stopPods()
	callTimes(t, s.conn, 7)
	waitCounted(t, n.Agent, 67, 7)
	checkNote(t, n.Agent, true)
}

func TestViewsReportProxylessCallsToTheClusterIP(t *testing.T) {
	n, s := startWithCaller(t)
	conn := n.DialProxyless(t, "prod/web", "cart.prod:80")
	callUntilTopShows := func(want string) {
		rig.Eventually(t, testbed.Timeout, func() error {
			_, _ = demo.Say(testbed.WithTimeout(t), conn, cart)
			if out := view(t, n.Agent, "top"); !strings.Contains(out, want) {
				return fmt.Errorf("top does not show %q:\n%s", want, out)
			}
			return nil
		})
	}
	callUntilTopShows("not OK")
	checkNote(t, n.Agent, false)
	s.stopPods()
	callUntilTopShows(fallbackNote)
	if out := view(t, n.Agent, "top -n other"); strings.Contains(out, fallbackNote) {
		t.Errorf("the note is about another namespace:\n%s", out)
	}
}

// The sidecar keeps its tagged endpoints and counters while the agents change.
func TestFallbacksAreCountedOnceAcrossRollbackAndUpgrade(t *testing.T) {
	released := harness.Release(t, tools.LatestRelease)
	n, s := startWithCaller(t)
	args := n.AgentArgs("--source", n.Source(), "--state-dir", t.TempDir())
	restart := func(program string, whileDown func()) {
		n.Agent.Stop()
		whileDown()
		n.Agent = n.StartAgentCommand(t, exec.Command(program, args...)).WaitReady()
		fixture.Sync(n.Agent)
	}
	restart(harness.Fingerpost(t), func() {})
	callTimes(t, s.conn, 1)
	s.stopPods()
	callTimes(t, s.conn, 4)
	waitCounted(t, n.Agent, 5, 4)
	out, err := exec.Command(released, "top", "--admin-socket", n.AdminSocket).CombinedOutput()
	if !strings.Contains(string(out), fallbackNote) {
		t.Errorf("the release's CLI shows no note: %v\n%s", err, out)
	}

	restart(released, func() { callTimes(t, s.conn, 2) })
	waitCounted(t, n.Agent, 7, 6)

	restart(harness.Fingerpost(t), func() {})
	rig.Eventually(t, testbed.Timeout, func() error {
		if len(n.Agent.Proxies()) == 0 {
			return errors.New("the sidecar has not reconnected")
		}
		return nil
	})
	fixture.Sync(n.Agent)
	callTimes(t, s.conn, 3)
	waitCounted(t, n.Agent, 10, 9)
}
