//go:build integration

package mtls_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestNewStrictPodStaysUnreadyWhereStrictModeIsNotEnforced(t *testing.T) {
	for name, c := range map[string]struct {
		invalid []string // packages of bpf/ whose programs the kernel rejects
		flags   []string
		row     string // row in the output of fingerpost check
		cause   string
	}{
		"strict programs rejected":   {invalid: []string{"strict"}, row: "strict mode", cause: testbed.Rejection},
		"redirect programs rejected": {invalid: []string{"redirect"}, row: "redirection", cause: testbed.Rejection},
		"redirection disabled":       {flags: []string{"--redirect=false"}, row: "strict mode", cause: "--redirect"},
	} {
		t.Run(name, func(t *testing.T) {
			n := testbed.NewTLSNode(t, nil)
			running := startServer(n, "cart-1-a", mtls.Strict, cartService)
			web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
			waitSeenAs(t, web.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "web"})
			answered, stop := callEncrypted(t, web.Sidecar.Conn, cartService)
			defer stop()

			n.AgentProgram = testbed.ProgramWithInvalidBPF(t, c.invalid...)
			n.RestartAgent(c.flags...)
			held := n.NewPod("stock-1-a", mtls.Strict).StartSidecarEarly()
			n.Agent.WaitChecksFail(c.row, c.cause)
			checkClusterChecksFail(n, c.row, c.cause)
			waitEvent(n, held, report.ReasonStrictPodHeld, "stays unready", c.cause, "Fix: ")
			waitEvent(n, running, report.ReasonStrictNotEnforced, c.cause)
			// The Event is written seconds after the controller has signed the sidecar's certificate.
			if _, err := held.Sidecar.Get("/ready"); err == nil {
				t.Error("the sidecar of the new strict pod is ready")
			}

			// The agent serves everyone else: new permissive pods, and running strict pods, also after a restart of
			// their sidecar.
			n.Agent.Run("status", "--ready")
			n.NewPod("other-1-a", mtls.Permissive).StartSidecar()
			testbed.WaitMoreCalls(t, answered)
			stop()
			web.Sidecar.Stop()
			waitSeenAs(t, web.StartSidecar().Sidecar.Conn, cartService, map[string]string{"cart-1-a": "web"})

			n.AgentProgram = testbed.Program
			n.RestartAgent()
			held.Sidecar.WaitReady(t, testbed.Timeout)
			rig.Eventually(t, testbed.Timeout, func() error {
				if failures := n.Agent.Status().Failures; len(failures) > 0 {
					return fmt.Errorf("%v", failures)
				}
				return nil
			})
		})
	}
}

// Without its own connections redirected, a strict pod would send plaintext.
func TestNewStrictPodStaysUnreadyUntilItsSidecarIsIdentified(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	n.RestartAgent("--require-identity=false")
	pod := n.NewPod("cart-1-a", mtls.Strict)
	link, err := n.Network.LinkByName(pod.Link)
	must(t, err)
	routes, err := n.Network.RouteList(link, unix.AF_INET)
	must(t, err)
	must(t, n.Network.RouteDel(&routes[0]))
	pod.StartSidecarEarly()
	waitEvent(n, pod, report.ReasonStrictPodHeld, "caller identity", "no route to "+pod.IP)
	if _, err := pod.Sidecar.Get("/ready"); err == nil {
		t.Error("the sidecar is ready")
	}
	must(t, n.Network.RouteAdd(&routes[0]))
	n.RestartAgent()
	pod.Sidecar.WaitReady(t, testbed.Timeout)
}

func TestPodsOfANodeWithoutRedirectionGetAnEvent(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	n.RestartAgent("--redirect-dir", t.TempDir())
	pod := n.NewPod("web-1-a", mtls.Disabled).StartSidecar()
	waitEvent(n, pod, report.ReasonNotRedirected, "not on a bpf file system", "mount-bpffs")
}

// waitEvent waits until the pod has a warning with the reason, whose message contains the texts.
func waitEvent(n *testbed.TLSNode, pod *testbed.TLSPod, reason string, texts ...string) {
	n.T.Helper()
	rig.Eventually(n.T, testbed.Timeout, func() error {
		selector := "type=Warning,reason=" + reason + ",involvedObject.uid=" + string(pod.Pod.UID)
		events, err := n.API.Client.CoreV1().Events(n.API.NS).List(n.T.Context(), metav1.ListOptions{FieldSelector: selector})
		if err != nil {
			return err
		}
		for _, e := range events.Items {
			if !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(e.Message, text) }) {
				n.T.Logf("Event %s of %s: %s", reason, pod.Pod.Name, e.Message)
				return nil
			}
		}
		return fmt.Errorf("%s has no Event %s with %q: %v", pod.ID, reason, texts, events.Items)
	})
}

// checkClusterChecksFail runs check and status --check for the cluster, which reach the agent by kubectl exec.
func checkClusterChecksFail(n *testbed.TLSNode, row, cause string) {
	t, api := n.T, n.API
	t.Helper()
	namespace := api.Namespace(t)
	pod := api.CreatePod(t, podtest.NewAgent(namespace, "agent", "n1"))
	t.Cleanup(func() { api.Remove(t, pod) })
	api.SetReady(t, pod, true, "127.0.0.1")
	api.ServeExec(t, "n1", func(_ string, args []string) *exec.Cmd {
		cmd := exec.Command(testbed.Program, args[1:]...)
		cmd.Env = append(os.Environ(), "FINGERPOST_ADMIN_SOCKET="+n.AdminSocket)
		return cmd
	})

	out, errs, code := testbed.RunCommand(t, "check", "--kubeconfig", api.Kubeconfig, "--agents-namespace", namespace, "-o", "json")
	var r preflight.Report
	must(t, json.Unmarshal([]byte(out), &r))
	if code != 1 || !slices.ContainsFunc(r.Findings, func(f preflight.Finding) bool {
		return f.About == row && f.State == preflight.Missing && strings.Contains(f.Found, cause) && f.Means != ""
	}) {
		t.Errorf("check exited with %d, want 1 and the row %q with %q and a fix:\n%s%s", code, row, cause, out, errs)
	}
	_, errs, code = testbed.RunCommand(t, "status", "--check", "--kubeconfig", api.Kubeconfig, "--agents-namespace", namespace)
	if code != 1 || !strings.Contains(errs, cause) {
		t.Errorf("status --check exited with %d, want 1 and %q: %s", code, cause, errs)
	}
}

func TestCommandsKnowThatStrictIsNotEnforced(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	kubectl(n, policyFor(n, authz.ModeEnforce), "apply", "-f", "-")
	cart, legacy := startServer(n, "cart-1-a", mtls.Strict, cartService), n.NewPod("legacy-1-a", mtls.Disabled)
	n.AddService("cart", cart)
	explain := "explain call -o wide /shop.v1.Cart/Say --authority cart:80 --from " + legacy.ID
	enforce := "authz enforce --dry-run -n " + n.API.NS
	const warning = "whose nodes do not enforce strict mode"
	checkOmits := func(command, text string) {
		t.Helper()
		out, errs, _ := testbed.RunCommand(t, append(strings.Fields(command), "--admin-socket", n.AdminSocket)...)
		if strings.Contains(out+errs, text) {
			t.Errorf("fingerpost %s says %q:\n%s%s", command, text, out, errs)
		}
	}
	waitOutput(n, explain, "rejects plaintext")
	checkOmits(enforce, warning)
	checkOmits("tls status", "not enforced")

	n.DisableRedirection()
	testbed.WaitAnsweredBy(t, legacy.Dial(cart.IP+":50051"), cartService, "cart-1-a")
	waitOutput(n, "tls status", `cart-1-a +strict \(not enforced\)`, "plaintext is NOT blocked")
	waitOutput(n, explain, "plaintext is NOT blocked", "plaintext calls are not checked")
	checkOmits(explain, "rejects plaintext")
	waitOutput(n, enforce, warning+`.*Deployment/cart \(1 of 1 pod\)`)
}
