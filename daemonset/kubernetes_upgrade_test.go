//go:build integration

package daemonset_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/tools"
)

const (
	injectionWebhook = "MutatingWebhookConfiguration/" + injection.WebhookName
	injectionPolicy  = "MutatingAdmissionPolicy/" + injection.PolicyName
)

// A control plane goes from Kubernetes 1.34 to 1.36, and the chart from the webhook to the policy and back. Meanwhile,
// every API server must inject every labeled pod once. The pinned API server emulates 1.35 and 1.36.
func TestKubernetesUpgradeAdmitsNoPodWithoutASidecar(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, "kube-apiserver-1.34")
	c.run(t, upgrade+releasetest.Source(t, tools.LatestRelease, "daemonset/chart"))
	c.startController(t)
	c.run(t, "kubectl create namespace "+labeledNamespace)
	c.run(t, "kubectl label namespace "+labeledNamespace+" fingerpost.dev/inject=envoy")
	rig.Eventually(t, timeout, func() error {
		faults, err := probeInjection(t.Context(), c.Client)
		if len(faults) > 0 {
			return fmt.Errorf("the webhook is not active: %q", faults)
		}
		return err
	})

	probes := []*injectionProbe{startInjectionProbe(t, c.APIServer)}
	// step makes a change, which must leave the wanted injection methods installed.
	step := func(name string, change func(*testing.T), want ...string) {
		t.Run(name, func(t *testing.T) {
			change(t)
			for _, p := range probes {
				p.check(t)
			}
			if got := c.injectionMethods(t); !slices.Equal(got, want) {
				t.Errorf("the cluster has %v, want %v", got, want)
			}
		})
	}
	command := func(line string) func(*testing.T) {
		return func(t *testing.T) { c.run(t, line) }
	}

	older := c.StartReplica(t, "kube-apiserver", "--emulated-version=1.35")
	probes = append(probes, startInjectionProbe(t, older))
	probes[1].check(t)
	// The controller uses the API server that restarts.
	step("1.34 is replaced by 1.36", func(t *testing.T) {
		c.Upgrade(t, "kube-apiserver", "--emulated-version=1.36")
	}, injectionWebhook)

	// The older API server ignores the policy.
	step("helm upgrade", command(upgrade+"chart"), injectionWebhook, injectionPolicy)
	step("second helm upgrade", command(upgrade+"chart"), injectionWebhook, injectionPolicy)
	step("helm rollback", command(rollback+"1"), injectionWebhook)

	probes[1].stop()
	probes = probes[:1]
	older.Stop()

	step("controller disabled too early", func(t *testing.T) {
		const want = "controller.enabled=false would remove the injection webhook before the admission policy is active"
		if out, err := c.try(t, upgrade+"chart --set controller.enabled=false"); err == nil || !strings.Contains(out, want) {
			t.Errorf("no %q in\n%s", want, out)
		}
	}, injectionWebhook)
	toPolicy := command(upgrade + "chart --set injection.method=policy")
	step("method policy", toPolicy, injectionWebhook, injectionPolicy)
	step("method policy again", toPolicy, injectionPolicy)
	toWebhook := command(upgrade + "chart --set injection.method=webhook")
	step("method webhook", toWebhook, injectionWebhook, injectionPolicy)
	c.eventually(t, "kubectl get -o yaml "+injectionWebhook, "caBundle:")
	step("method webhook again", toWebhook, injectionWebhook)

	before, after := renderForGitOps(t, "1.35"), renderForGitOps(t, "1.36")
	step("GitOps sync", func(t *testing.T) { c.sync(t, before, after) }, injectionWebhook, injectionPolicy)
	step("GitOps rollback", func(t *testing.T) { c.sync(t, after, before) }, injectionWebhook)
}

// injectionMethods returns which of the webhook and the policy are installed.
func (c *cluster) injectionMethods(t *testing.T) (installed []string) {
	t.Helper()
	for _, name := range []string{injectionWebhook, injectionPolicy} {
		out, err := c.try(t, "kubectl get -o name "+name)
		if err == nil && out != "" {
			installed = append(installed, name)
		}
	}
	return installed
}

// renderForGitOps renders the chart without access to the cluster, as Argo CD does.
func renderForGitOps(t *testing.T, version string) string {
	t.Helper()
	manifests, err := templateText(t, "platform=kind,controller.enabled=true", "--kube-version", version)
	must(t, err)
	return manifests
}

// sync replaces one rendering of the chart with another. It prunes first, which is the less favorable order.
func (c *cluster) sync(t *testing.T, from, to string) {
	t.Helper()
	kept := names(parse(t, []byte(to)))
	var pruned []string
	for _, name := range names(parse(t, []byte(from))) {
		if !slices.Contains(kept, name) {
			pruned = append(pruned, name)
		}
	}
	if len(pruned) > 0 {
		c.run(t, "kubectl delete -n "+agents+" "+strings.Join(pruned, " "))
	}
	c.run(t, "kubectl apply --server-side --force-conflicts --field-manager=gitops -f "+c.write(t, "manifests.yaml", to))
}
