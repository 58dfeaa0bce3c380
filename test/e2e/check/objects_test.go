//go:build integration

package check_test

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

func route(parent, backend string) string {
	return `{apiVersion: gateway.networking.k8s.io/v1, kind: GRPCRoute, metadata: {name: cart, namespace: default},
  spec: {parentRefs: [{` + parent + `}], rules: [{backendRefs: [{port: 80, ` + backend + `}]}]}}`
}

func TestFaultyRoutesAreNamed(t *testing.T) {
	u := installChart(t, harness.StartAPIServer(t), "controller.enabled=false")
	u.InstallCRDs(t, harness.GatewayCRDs(t)...)
	u.do("kubectl create service clusterip cart --tcp=80")
	u.do("kubectl create service clusterip two-ports --tcp=80,81")
	u.do("kubectl create service clusterip headless --tcp=80 --clusterip=None")
	const service = `group: "", kind: Service, `
	for _, c := range []struct {
		parent, backend string
		state           preflight.State
		code, text      string
	}{
		{service + "name: kart", "name: cart", missing, "route-ignored", "Service default/kart not found"},
		{service + "name: cart, port: 81", "name: cart", missing, "route-ignored", "no TCP port 81"},
		{service + "name: two-ports", "name: cart", missing, "route-ignored", "add the port to parentRefs"},
		{service + "name: headless", "name: cart", missing, "route-ignored", "the Service is headless"},
		{"kind: Service, name: cart", "name: cart", missing, "route-ignored", `set group: ""`},
		{"name: cart", "name: cart", missing, "route-ignored", "the kind Gateway"},
		{service + "name: cart", "name: canary", note, "route-unresolved", "Service default/canary not found"},
	} {
		u.apply(route(c.parent, c.backend))
		if f := u.expect("routes", c.state, "default/GRPCRoute/cart", c.text); f.Code != c.code {
			t.Errorf("%+v, want the code %s", f, c.code)
		}
	}
	u.do("kubectl create service clusterip canary --tcp=80")
	expectNone := func() { u.waitFor("! " + u.checkCommand() + " | grep -E 'route-(ignored|unresolved)'") }
	expectNone()
	u.expect("route status", preflight.Unknown, "GRPCRoute default/cart")

	generation := u.do("kubectl get grpcroute cart -o jsonpath={.metadata.generation}")
	refuse := func(controller, generation string) {
		u.do(fmt.Sprintf(`kubectl patch grpcroute cart --subresource=status --type=merge -p '{"status": {"parents": [{
			"controllerName": %q, "parentRef": {"name": "cart"}, "conditions": [{"type": "Accepted", "status": "False",
			"reason": "Odd", "message": "as written", "observedGeneration": %s, "lastTransitionTime": "2026-01-01T00:00:00Z"}]}]}}'`,
			controller, generation))
	}
	refuse("example.com/other", generation)
	expectNone()
	refuse("fingerpost.dev/agent", "1")
	expectNone()
	refuse("fingerpost.dev/agent", generation)
	u.expect("routes", missing, "(Odd): as written")
}

func TestPoliciesWithoutEffectAreReported(t *testing.T) {
	u := installChart(t, harness.StartAPIServer(t), "controller.enabled=true")
	u.expect("injection", good)
	u.createReplica("default", "cart", "")
	policy := func(target, more string) {
		u.apply(`{apiVersion: policy.fingerpost.dev/v1alpha1, kind: AuthorizationPolicy, metadata: {name: cart, namespace: default},
  spec: {targetRefs: [{kind: Deployment, name: ` + target + `}], ` + more + `}}`)
	}
	expectWarning := func(about, text string, want bool) {
		t.Helper()
		if f := u.expect(about, note, "default/cart", text); f.IsWarning() != want {
			t.Errorf("%+v, want a warning: %t", f, want)
		}
	}
	policy("kart", "mode: Shadow")
	expectWarning("policy targets", "no workload matches", false)
	policy("kart", "mode: Enforce")
	u.expect("policy targets", missing, "default/cart", "no workload matches")
	policy("cart", "mode: Enforce")
	u.expect("policies without mTLS", missing, "default/cart", "pods of Deployment/cart have no mTLS")
	u.do("kubectl delete pod cart-5f-a")
	u.createReplica("default", "cart", "fingerpost.dev/inject: envoy, fingerpost.dev/tls: permissive")
	u.waitFor("! " + u.checkCommand() + " | grep AuthorizationPolicy")

	// A later release's CRD may admit a field that this release does not know.
	u.do(`kubectl patch crd authorizationpolicies.policy.fingerpost.dev --type=json -p '[{"op": "add",
		"path": "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/when", "value": {"type": "string"}}]'`)
	u.waitFor(`kubectl patch authorizationpolicy cart --type=merge -p '{"spec": {"when": "x"}}' -o yaml | grep 'when: x'`)
	expectWarning("invalid policies", "when", true)
}

func TestHealthyInstallationPrintsOneLine(t *testing.T) {
	for name, start := range map[string]func(*testing.T) *harness.APIServer{
		"1.34": func(t *testing.T) *harness.APIServer { return harness.StartAPIServerWith(t, "--emulated-version=1.34") },
		"1.37": func(t *testing.T) *harness.APIServer { return harness.StartAPIServer(t) },
	} {
		t.Run(name, func(t *testing.T) {
			u := installChart(t, start(t), "controller.apiService.enabled=false")
			node := startNode(u)
			u.do(`kubectl label node n1 cloud.google.com/gke-nodepool- &&
				kubectl patch node n1 --subresource=status -p '{"status": {"nodeInfo": {"kernelVersion": "6.12.0"}}}' &&
				kubectl -n kube-system patch configmap coredns -p '{"data": {"Corefile": "kubernetes cluster.local {}"}}'`)
			pod := podtest.NewAgent("fingerpost", "agent", "n1", podtest.Annotation("fingerpost.dev/bootstrap-version", "5"))
			image := u.do("kubectl -n fingerpost get daemonset fingerpost -o jsonpath={..containers[0].image}")
			pod.Spec.Containers[0].Image = image
			u.SetReady(t, u.CreatePod(t, pod), true, "127.0.0.1")
			if name == "1.37" { // on 1.34, the default chart has the controller
				u.expectOneLine("")
				u.setValues("controller.enabled=true")
			}
			u.do(`kubectl -n fingerpost patch deployment fingerpost-controller --subresource=status -p '{"status": {"replicas": 2, "readyReplicas": 2}}'`)
			cluster := controllertest.NewCluster(t, u.APIServer)
			cluster.Namespace = "fingerpost"
			_, port, _ := strings.Cut(cluster.StartController().Address(), ":")
			if name == "1.34" {
				pointWebhookAt(u, port)
			}
			u.do("kubectl create namespace shop && kubectl label namespace shop fingerpost.dev/inject=envoy fingerpost.dev/tls=strict")
			u.expectOneLine("")
			u.expect("HTTPRoutes", note, "CRDs")
			u.InstallCRDs(t, harness.GatewayCRDs(t)...)
			u.expectOneLine("")
			sockets := " --ads-socket " + node.ADSSocket + " --admin-socket " + node.AdminSocket
			u.expectOneLine(sockets)
			u.expectOneLine(sockets + " --local")
		})
	}
}

func (u *user) expectOneLine(flags string) {
	u.t.Helper()
	rig.Eventually(u.t, testbed.Timeout, func() error {
		out, err := u.shell(u.checkCommand() + flags)
		if err != nil || !strings.HasPrefix(out, "OK: ") || strings.Count(out, "\n") != 1 || strings.Contains(out, "note") {
			return fmt.Errorf("check%s: %w\n%s", flags, cmp.Or(err, errors.New("want one line")), out)
		}
		return nil
	})
}
