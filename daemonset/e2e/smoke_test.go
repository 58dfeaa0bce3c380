//go:build kind

package e2e_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/mtls"
)

// TestSmoke takes a running application through Fingerpost's life cycle, with the default chart. No call may fail from
// before the installation until after the removal. Each step builds on the previous one.
func TestSmoke(t *testing.T) {
	s := &smoke{gone: map[string]bool{}}
	s.run(t, []smokeStep{
		{"Install", s.install},
		{"Label", s.label},
		{"Rollout", s.rollout},
		{"Drain", s.drain},
		{"AgentUpgrade", s.upgrade},
		{"StrictMode", s.strict},
		{"DisableTLS", s.disableTLS},
		{"Uninstall", s.uninstall},
	})
}

// smoke is the state that the steps of [TestSmoke] share.
type smoke struct {
	scenario *scenario       // of the current step
	gone     map[string]bool // the servers that the test has stopped
}

type smokeStep struct {
	name string
	run  func(*testing.T)
}

// run starts the shop without Fingerpost, and runs steps until one fails or loses a call.
func (s *smoke) run(t *testing.T, steps []smokeStep) {
	removeAll(t)
	startServers(t, read(t, "services.yaml"))
	// Least request avoids a pod that holds a stream, so streams to cart would skew the balance.
	mustApply(t, edit(t, callersDialing(t, cartHost),
		"fingerpost.dev/inject: envoy", "", "-streams=1", "-streams=1, -stream-to=shop.v1.Solo"))
	waitCallingDirectly(t, callers)

	next := watch(t, callers)
	for _, step := range steps {
		passed := t.Run(step.name, func(t *testing.T) {
			s.scenario = next
			step.run(t)
			next = watch(t, callers) // the scenarios overlap, so that no call falls between them
			checkLossless(t, step.name, s.scenario.end(t), s.gone)
		})
		if !passed {
			return
		}
	}
}

func (s *smoke) install(t *testing.T) {
	installChart(t)
	checkInjectionMethod(t)
	waitConsistent(t)
	for caller := range names(t, callers) {
		if answers := sampleCart(t, caller, s.scenario.start); len(answers) != 1 {
			t.Errorf("%s has no sidecar, but its calls reached %v, want one pod", caller, answers)
		}
	}
}

func (s *smoke) label(t *testing.T) {
	s.scenario.replaceCallers(t, func() {
		kubectl(t, "-n", shop, "label", "daemonset/caller", "fingerpost.dev/inject=envoy")
		rolledOut(t, shop, "daemonset/caller")
	})
	waitCalling(t, callers)
	checkBalanced(t)
}

func (s *smoke) rollout(t *testing.T) {
	maps.Copy(s.gone, restartServers(t))
	checkBalanced(t)
}

func (s *smoke) drain(t *testing.T) {
	node := pods(t, shop, "app=cart")[0].Spec.NodeName
	drain(t, node)
	if slices.ContainsFunc(pods(t, shop, "app=cart"), func(p corev1.Pod) bool { return p.Spec.NodeName == node }) {
		t.Errorf("%s still has a server", node)
	}
	checkBalanced(t)
}

// upgrade enables the controller, which mTLS requires. Before Kubernetes 1.36 it is already enabled, so the upgrade also
// changes a flag, which replaces the agents and the webhook's servers.
func (s *smoke) upgrade(t *testing.T) {
	before := slices.Concat(pods(t, agents, agentLabel), pods(t, shop, "app"))
	installChart(t, "--set", "controller.enabled=true,logs.format=text")
	checkOnlyFingerpostWasReplaced(t, before)
	waitConsistent(t)
}

// strict enables mTLS, and ends in permissive mode.
func (s *smoke) strict(t *testing.T) {
	captured := captureNodes(t, "cart-")
	labelShop(t, "fingerpost.dev/inject=envoy")
	labelShop(t, mtls.Label+"="+mtls.Permissive)
	restartCallers(t, s.scenario)
	checkEncrypted(t, "before mTLS", false, captured)
	maps.Copy(s.gone, restartServers(t))
	labelShop(t, mtls.Label+"="+mtls.Strict)
	waitTLS(t, mtls.Strict)

	captured = captureNodes(t, "cart-")
	plaintext := watch(t, controls)
	startControl(t, cartHost, "-callers=1", "-callers=0, -redialers=1", "-every=80ms", "-every=500ms, -timeout=2s")
	checkBalanced(t)
	r := plaintext.end(t)
	checkEncrypted(t, "strict", true, captured)
	const services = 3
	if r.Calls+r.Messages > 0 || len(r.FailedByCaller()) != services*len(nodes(t)) {
		t.Errorf("strict mode allowed %d plaintext calls and %d messages; denied: %v", r.Calls, r.Messages, r.FailedByCaller())
	}

	// The same clients succeed in permissive mode, so it was strict mode that denied them.
	labelShop(t, mtls.Label+"="+mtls.Permissive)
	waitCallingDirectly(t, controls)
}

// disableTLS prepares for the removal. The callers keep their sidecars, because they have their own label.
func (s *smoke) disableTLS(t *testing.T) {
	kubectl(t, "label", "namespace", shop, mtls.Label+"-", "fingerpost.dev/inject-")
	maps.Copy(s.gone, restartServers(t))
	restartCallers(t, s.scenario)
	waitCalling(t, callers)
}

func (s *smoke) uninstall(t *testing.T) {
	out := beginRemoval(t)
	s.scenario.replaceCallers(t, func() { finishRemoval(t, out) })
	waitCallingDirectly(t, callers)
}

// checkInjectionMethod checks that the webhook is installed exactly if the cluster has no mutating admission policies.
func checkInjectionMethod(t *testing.T) {
	t.Helper()
	hasPolicies := strings.Contains(kubectl(t, "api-resources", "-o", "name"), "mutatingadmissionpolicies")
	hasWebhook := kubectl(t, "get", "mutatingwebhookconfiguration/fingerpost-inject", "--ignore-not-found") != ""
	t.Logf("%sthe webhook is installed: %v", kubectl(t, "version"), hasWebhook)
	if hasWebhook == hasPolicies {
		t.Errorf("the webhook is installed: %v; the cluster has mutating admission policies: %v", hasWebhook, hasPolicies)
	}
}
