//go:build integration

package mtls_test

import (
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const authorizationManifest = "../../../daemonset/components/controller/authorization.yaml"

func kubectlCommand(n *testbed.TLSNode, stdin string, args ...string) *exec.Cmd {
	cmd := exec.Command(harness.Tool(n.T, "kubectl"), append(args, "--kubeconfig", n.API.Kubeconfig, "-n", n.API.NS, "--cache-dir", "")...)
	cmd.Stdin = strings.NewReader(stdin)
	return cmd
}

func kubectl(n *testbed.TLSNode, stdin string, args ...string) string {
	n.T.Helper()
	out, err := kubectlCommand(n, stdin, args...).CombinedOutput()
	if err != nil {
		n.T.Fatalf("kubectl %s: %v\n%s", args, err, out)
	}
	return string(out)
}

// serveAgentPod creates a pod through which kubectl exec reaches the agent, and returns its namespace.
func serveAgentPod(n *testbed.TLSNode) string {
	t, namespace := n.T, n.API.Namespace(n.T)
	n.API.SetReady(t, n.API.CreatePod(t, podtest.NewAgent(namespace, "agent", namespace)), true, "127.0.0.1")
	n.API.ServeExec(t, namespace, func(_ string, args []string) *exec.Cmd {
		return exec.Command(testbed.Program, append(args[1:], "--admin-socket", n.AdminSocket)...)
	})
	return namespace
}

// askCluster returns a function that runs a command for the whole cluster, which reaches the agent by kubectl exec.
func askCluster(n *testbed.TLSNode) func(args ...string) (stdout, stderr string) {
	t, namespace := n.T, serveAgentPod(n)
	return func(args ...string) (stdout, stderr string) {
		t.Helper()
		stdout, stderr, code := testbed.RunCommand(t, append(args, "--kubeconfig", n.API.Kubeconfig, "--agents-namespace", namespace)...)
		if t.Logf("fingerpost %s\n%s%s", args, stdout, stderr); code != 0 {
			t.FailNow()
		}
		return stdout, stderr
	}
}

// waitCounted waits until one of the agent's counters is positive. A restarted agent omits them until all sidecars have
// reported.
func waitCounted(n *testbed.TLSNode, series string) {
	n.T.Helper()
	rig.Eventually(n.T, testbed.Timeout, func() error {
		_, text, err := n.Agent.Get("/metrics")
		if err == nil && (!strings.Contains(text, "\n"+series+" ") || strings.Contains(text, "\n"+series+" 0\n")) {
			return fmt.Errorf("%s is missing or 0:\n%s", series, text)
		}
		return err
	})
}

func TestObservedCallsBecomeEnforcedRules(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	ns, fingerpost := n.API.NS, askCluster(n)
	cart := startServer(n, "cart-1-a", mtls.Permissive, cartService)
	web, ads := n.NewPod("web-1-a", mtls.Permissive).StartSidecar(), n.NewPod("ads-1-a", mtls.Permissive).StartSidecar()
	mtlsfixture.WaitCode(t, web, codes.OK)
	answered, stop := testbed.CallConstantly(t, web.Sidecar.Conn, cartService)
	stream := testbed.OpenStreamTo(t, web.Sidecar.Conn, cartService, "cart-1-a")
	listeners := cart.Sidecar.Stats("listener_manager.listener_(added|modified)")
	explain := "explain call -o wide /shop.v1.Cart/Say --from "
	refusals := func(mode string) string {
		return fmt.Sprintf(`fingerpost_authorization_refused_total{destination_workload="cart",destination_workload_namespace=%q,mode=%q}`, ns, mode)
	}

	t.Log("propose; the CRD comes while the agent runs")
	installPolicies(n)
	waitOutput(n, "authz propose "+ns, `name: from-web`, `- Say`, `observed for less than 7 days`)
	proposed, _ := fingerpost("authz", "propose", ns)
	// This policy is enforced first, and by itself would deny all calls.
	all, err := json.Marshal(authz.New(ns, "a-default", authz.ModeShadow, authz.Target{Kind: authz.KindNamespace}, authz.TargetOf("Deployment/crat")))
	must(t, err)
	kubectl(n, proposed+"---\n"+string(all), "apply", "-f", "-")

	t.Log("shadow")
	cart.Sidecar.WaitFor(t, testbed.Timeout, func() error {
		if !strings.Contains(cart.Sidecar.Admin(t, "/config_dump?resource=dynamic_route_configs"), "a-default") {
			return fmt.Errorf("the sidecar lacks the policies; %s", n.Agent.Part("authorization"))
		}
		return nil
	})
	mtlsfixture.WaitCode(t, ads, codes.OK)
	waitOutput(n, explain+ads.ID, `OK`, `would be denied`)
	waitOutput(n, "authz denials "+ns, `Deployment/cart +\S+/ads +shop.v1.Cart/Say +1 +1 +0 +\S+ +denied`)
	waitCounted(n, refusals("shadow"))

	t.Log("enforce")
	waitOutput(n, "authz enforce --dry-run "+ns, `Deployment/crat; did you mean`, `deny these observed calls.*/ads to`)
	waitOutput(n, "authz enforce "+ns, `nothing was changed.*--force`)
	fingerpost("authz", "enforce", ns, "--force")
	if list := kubectl(n, "", "get", "fpauthz"); strings.Contains(list, "Shadow") || strings.Contains(list, "transition") {
		t.Errorf("after enforce:\n%s", list)
	}
	message := mtlsfixture.WaitCode(t, ads, codes.PermissionDenied)
	waitOutput(n, explain+ads.ID, `PERMISSION_DENIED: \Q`+message+`\E`, `/cart \(rules: from-web(, reported-by-web)?\)`)
	waitOutput(n, explain+web.ID, `allowed by rule cart/from-web`)
	testbed.CheckStreamStays(t, stream, "cart-1-a")

	t.Log("an agent that cannot read the policies yet leaves the rules as they are")
	refused, stopRefused := testbed.RepeatCall(t, func(i int64) error {
		if _, err := testbed.Call(t, ads.Sidecar.Conn, cartService); status.Code(err) != codes.PermissionDenied {
			return fmt.Errorf("call %d without a rule: %v", i, err)
		}
		return nil
	})
	waitCounted(n, refusals("enforce"))
	t.Cleanup(func() { kubectl(n, "", "apply", "-f", authorizationManifest) })
	kubectl(n, "", "delete", "clusterrolebinding", "fingerpost-policies-view")
	n.RestartAgent()
	waitOutput(n, "status -o wide", `authorization +off: policies not loaded yet.*forbidden`)
	attempts := cart.Sidecar.Stats("cds.update_failure")
	cart.Sidecar.WaitFor(t, testbed.Timeout, func() error {
		if now := cart.Sidecar.Stats("cds.update_failure"); fmt.Sprint(now) == fmt.Sprint(attempts) {
			return fmt.Errorf("the sidecar has not asked the new agent: %v", now)
		}
		return nil
	})
	kubectl(n, "", "apply", "-f", authorizationManifest)
	n.Agent.WaitAccepted(cart.ID, "rds")
	testbed.WaitMoreCalls(t, refused)
	testbed.WaitMoreCalls(t, answered)
	stopRefused()
	stop()
	testbed.CheckStreamStays(t, stream, "cart-1-a")
	testbed.CheckSame(t, "listeners", listeners, cart.Sidecar.Stats("listener_manager.listener_(added|modified)"))

	t.Log("each refusal counts once, and is kept without the policies and the pod")
	counted := fmt.Sprintf(`/ads +shop.v1.Cart/Say +\d+ +\d+ +%d `, refused()+1)
	waitOutput(n, "authz denials "+ns, counted)
	kubectl(n, "", "delete", "fpauthz", "a-default", "cart")
	mtlsfixture.WaitCode(t, ads, codes.OK)
	cart.Sidecar.Stop()
	n.API.Remove(t, cart.Pod)
	n.RestartAgent()
	waitOutput(n, "authz denials "+ns, `/ads +shop.v1.Cart/Say .* allowed`)
}

func TestFailedHandshakesAreCounted(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	n.RestartAgent("--identity=false") // only tokens authenticate the call metrics
	gone, web := startServer(n, "cart-1-a", mtls.Permissive, cartService), n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	n.Agent.WaitProviderIn(n.API.NS, cartService, "cart-1-a, 0 conflicting")
	n.NewPodAt("stock-1-a", mtls.Permissive, gone.IP).StartSidecar()
	mtlsfixture.WaitCode(t, web, codes.Unavailable)

	conn, err := n.Network.Dial(t.Context(), "tcp", fmt.Sprint(web.IP, ":", mtls.Port))
	must(t, err)
	defer conn.Close()
	_, err = io.WriteString(conn, "GET / HTTP/1.1\r\n\r\n")
	must(t, err)
	waitCounted(n, `fingerpost_tls_handshake_failures_total{direction="inbound",reason="protocol"}`)
	waitCounted(n, `fingerpost_tls_handshake_failures_total{direction="outbound",reason="wrong_name"}`)
}
