//go:build integration

package plugin_test

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// allClear matches the statements that need every agent.
var allClear = regexp.MustCompile(`(?m)^OK\b|: OK: |^the policies deny none|would not reject|on all nodes`)

// fingerpost test needs running pods, so TestEveryPathIsCalled in package connectivity covers it.
func TestNoVerdictIsUnqualifiedWithAnAgentMissing(t *testing.T) {
	apply := func(file, stdin string) {
		rig.Eventually(t, testbed.Timeout, func() error { // discovery lags behind a new CRD
			cmd := exec.Command(harness.Tool(t, "kubectl"), "apply", "--server-side", "--force-conflicts", "--validate=false", "-f", file)
			cmd.Env = []string{"KUBECONFIG=" + harness.SharedAPIServer(t).Kubeconfig, "HOME=" + t.TempDir()}
			cmd.Stdin = strings.NewReader(stdin)
			if out, err := cmd.CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	apply("../../../daemonset/components/controller/authorization.yaml", "")
	namespace := harness.SharedAPIServer(t).Namespace(t)
	t.Setenv("POD_NAMESPACE", namespace) // so that the agents know which nodes lack one
	p := newPlugin(t, namespace)
	missing := p.nodes[0]
	db := testbed.NewPod("db-1-a", "", 1)
	db.Spec.NodeName = missing
	db.Spec.Containers[0].Ports = []corev1.ContainerPort{{Name: mtls.PortName, ContainerPort: mtls.Port}}
	db.Spec.Volumes = []corev1.Volume{{Name: dependents.Volume}}
	p.Create(db, testbed.NextAddr())
	shadow := func(name string) {
		apply("-", fmt.Sprintf("apiVersion: %s\nkind: %s\nmetadata: {name: %s, namespace: %s}\n"+
			"spec: {mode: Shadow, targetRefs: [{kind: Rollout, name: %[3]s}]}", authz.APIVersion, authz.Kind, name, p.NS))
	}
	waitPrinted := func(command, want string) {
		rig.Eventually(t, testbed.Timeout, func() error {
			if out, errs, _ := p.run(strings.Fields(command)...); !strings.Contains(out+errs, want) {
				return fmt.Errorf("%s does not print %q:\n%s%s", command, want, out, errs)
			}
			return nil
		})
	}
	shadow("db")
	waitPrinted("authz enforce --dry-run", "/db enforced")
	rig.Eventually(t, testbed.Timeout, func() error { // the API server may refuse an agent's first watch of a new CRD
		if _, errs, _ := p.run("authz", "denials"); strings.Contains(errs, "has not synced AuthorizationPolicies") {
			return fmt.Errorf("an agent lacks the policies:\n%s", errs)
		}
		return nil
	})
	if out, errs, _ := p.run("authz", "denials"); !allClear.MatchString(out) || strings.Contains(errs, "ignore a target") {
		t.Errorf("with all agents, authz denials prints:\n%s%s", out, errs)
	}

	verdicts := []struct {
		command string
		code    int
		says    string
	}{
		{"status", 0, "UNHEALTHY"},
		{"status --check", 1, "UNHEALTHY"},
		{"status --ready", 1, "did not respond"},
		{"check", 1, "FAILED"},
		{"tls status", 0, "INCOMPLETE"},
		{"tls status -o json", 0, ""},
		{"tls status --check", 1, "INCOMPLETE"},
		{"tls status --check -o json", 1, `"ready": false`},
		{"authz propose", 1, "nothing to propose"},
		{"authz denials", 0, "INCOMPLETE"},
		{"authz enforce --dry-run", 0, "requires --force: Deployment/db"},
		{"authz enforce", 1, "nothing was changed"},
		{"calls --unused", 0, "cannot tell whether"},
		{"explain call --from db-1-a shop.v1.Cart/Get", 0, "may fail"},
		{"explain pod cart-1-a", 0, "INCOMPLETE"},
		{"explain workload cart", 0, "INCOMPLETE"},
		{"explain service shop.v1.Cart", 0, "INCOMPLETE"},
		{"top", 0, "are unknown"},
		{"calls", 0, "are unknown"},
		{"tap --failed --since 1m --watch=false", 0, ""},
		{"proxies", 0, ""},
		{"nodes", 0, "unknown"},
		{"nodes " + missing, 0, "the node has no"},
	}
	checkVerdicts := func(t *testing.T) {
		for _, v := range verdicts {
			args := append(strings.Fields(v.command), "--request-timeout=1m")
			if out := p.check(t, v.code, []string{missing, v.says}, args...); allClear.MatchString(out) {
				t.Errorf("%s gives an all-clear:\n%s", v.command, out)
			}
		}
		// The guard of a removal reads the pods from the API server.
		p.check(t, 0, []string{p.NS + "/deployment/db", "A real run would stop"},
			"uninstall", "cluster", "--dry-run", "--cleanup-image=fingerpost")
	}
	p.agents[missing].Kill()
	waitPrinted("authz enforce --dry-run", "requires --force: Deployment/db") // the other agent has caught up
	t.Run("the agent does not respond", checkVerdicts)
	p.check(t, 1, []string{missing + ": the agent did not respond"}, "wait", "shop.v1.Cart", "--timeout=1ms")

	if err := p.Client.CoreV1().Pods(p.agentsNamespace).Delete(t.Context(), "agent-"+missing, *metav1.NewDeleteOptions(0)); err != nil {
		t.Fatal(err)
	}
	waitPrinted("status", "the DaemonSet has no pod there")
	t.Run("the node has no agent pod", checkVerdicts)

	p.check(t, 0, []string{"/db enforced"}, "authz", "enforce", "--force")
	shadow("cart") // it has no pod on that node, but may have had one
	waitPrinted("authz enforce --dry-run", "/cart enforced")
	waitPrinted("authz enforce --dry-run", "/db unchanged")
	p.check(t, 1, []string{"calls that could not be read"}, "authz", "enforce")
}
