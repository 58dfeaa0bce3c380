//go:build integration

package preflight_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/harness"
)

// checkFound checks the text of all findings of a check.
func checkFound(t *testing.T, r *preflight.Report, about string, want ...string) {
	t.Helper()
	var got []string
	for _, f := range r.Findings {
		if f.About == about {
			got = append(got, f.Found)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %q, want %q", about, got, want)
	}
}

// installCRD installs a CRD that accepts any fields, until the test ends.
func installCRD(t *testing.T, s *harness.APIServer, group, version, kind, plural string) {
	t.Helper()
	scope := "Namespaced"
	if strings.Contains(kind, "Clusterwide") {
		scope = "Cluster"
	}
	var crd unstructured.Unstructured
	err := yaml.Unmarshal(fmt.Appendf(nil, `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
  metadata: {name: %s.%s}, spec: {group: %[2]s, scope: %[5]s, names: {kind: %[3]s, plural: %[1]s}, versions: [{name: %[4]s,
  served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`,
		plural, group, kind, version, scope), &crd.Object)
	if err != nil {
		t.Fatal(err)
	}
	s.InstallCRDs(t, &crd)
	t.Cleanup(func() { s.RemoveCRDs(t, &crd) })
}

func TestWrongTargetPortsAreReported(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	create(t, s, `{apiVersion: v1, kind: Pod, metadata: {name: cart, namespace: %s, labels: {app: cart}},
  spec: {containers: [{name: a, image: a, ports: [{name: api, containerPort: 50051}]}]}}`, ns)
	for name, ports := range map[string]string{
		"by-name":      "{name: grpc, port: 80, targetPort: api}",
		"by-number":    "{name: grpc, port: 80, targetPort: 50051}",
		"undeclared":   "{name: grpc, port: 50051}, {name: grpc-admin, port: 9000}",
		"unrelated":    "{name: sql, port: 5432}",
		"wrong-name":   "{name: grpc, port: 80, targetPort: grpc}",
		"wrong-number": "{name: grpc, port: 80}",
	} {
		create(t, s, `{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: %s}, spec: {selector: {app: cart}, ports: [%s]}}`,
			name, ns, ports)
	}
	checkFound(t, check(t, s.Config, ns), "target ports",
		"port 80 of Service "+ns+"/wrong-name has the targetPort grpc, but its pods have no port with that name",
		"port 80 of Service "+ns+"/wrong-number has the targetPort 80, but its pods declare port 50051 instead")
}

func TestPolicyTargetsThatProtectNothingAreReported(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	installCRD(t, s, authz.Group, authz.Version, authz.Kind, authz.Resource)
	create(t, s, `{apiVersion: v1, kind: Pod, metadata: {name: cart-66-a, namespace: %s, labels: {rollouts-pod-template-hash: "66"},
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: cart-66, uid: u, controller: true}]},
  spec: {containers: [{name: a, image: a}]}}`, ns)
	create(t, s, `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: idle, namespace: %s}, spec: {replicas: 0,
  selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}]}}}}`, ns)
	create(t, s, `{apiVersion: %s, kind: %s, metadata: {name: p, namespace: %s}, spec: {targetRefs: [{kind: Namespace},
  {kind: Rollout, name: cart}, {kind: StatefulSet, name: idle}, {kind: Deployment, name: crat}]}}`, authz.APIVersion, authz.Kind, ns)
	r := check(t, s.Config, ns)
	checkFound(t, r, "policy targets", "AuthorizationPolicy "+ns+"/p: no workload matches Deployment/crat; did you mean Deployment/cart?")
	checkFinding(t, r, "policy targets", preflight.Note) // the other targets exist
	checkFinding(t, r, "policies without mTLS", preflight.Missing, "Namespace/"+ns, "Rollout/cart")

	for mode, want := range map[string]preflight.State{authz.ModeEnforce: preflight.Missing, authz.ModeShadow: preflight.Note} {
		other := s.Namespace(t)
		create(t, s, `{apiVersion: %s, kind: %s, metadata: {name: p, namespace: %s}, spec: {mode: %s,
  targetRefs: [{kind: Deployment, name: crat}]}}`, authz.APIVersion, authz.Kind, other, mode)
		findings := check(t, s.Config, ns).Findings
		i := slices.IndexFunc(findings, func(f preflight.Finding) bool { return strings.Contains(f.Found, other+"/p") })
		if i < 0 || findings[i].State != want {
			t.Errorf("a policy with the mode %s and no target is not %s: %+v", mode, want, findings)
		}
	}
}

func TestNetworkPolicyFindingsDependOnThePlugin(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	for i, name := range []string{"web", "db"} {
		create(t, s, `{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: %s}, spec: {
  initContainers: [{name: fingerpost-envoy, image: a, ports: [{name: fingerpost-tls, containerPort: 15008}]}],
  containers: [{name: a, image: a, ports: [{containerPort: 5432}]}]}}`, name, ns)
		s.SetStatus(t, ns, name, func(status *corev1.PodStatus) { status.PodIP = fmt.Sprint("192.0.2.", i+1) })
	}
	create(t, s, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p, namespace: %s}, spec: {podSelector: {},
  policyTypes: [Egress], egress: [{to: [{podSelector: {}}], ports: [{port: 5432}]}, {to: [{ipBlock: {cidr: 0.0.0.0/0}}]}]}}`, ns)
	about := "NetworkPolicy " + ns + "/p"
	checkFinding(t, check(t, s.Config, ns), about, preflight.Note, "like Cilium")

	installCRD(t, s, "cilium.io", "v2", "CiliumNetworkPolicy", "ciliumnetworkpolicies")
	create(t, s, `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p, namespace: %s}}`, ns)
	create(t, s, `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: cilium, namespace: %s}, spec: {
  selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}]}}}}`, ns)
	r := check(t, s.Config, ns)
	checkFinding(t, r, about, preflight.Missing, "lack the mTLS port")
	checkFound(t, r, "other network policies", "ports not analyzed: ciliumnetworkpolicies.cilium.io")
}

// The guide's policy, cart-from-web, has no finding.
func TestCiliumL7RulesAreReported(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	page, err := os.ReadFile("../../docs/guides/network-policies.md")
	if err != nil {
		t.Fatal(err)
	}
	example := regexp.MustCompile("(?s)```yaml\n(apiVersion: cilium.io/v2\n.*?)```").FindSubmatch(page)
	if example == nil {
		t.Fatal("the guide has no Cilium policy")
	}
	installCRD(t, s, "cilium.io", "v2", "CiliumNetworkPolicy", "ciliumnetworkpolicies")
	installCRD(t, s, "cilium.io", "v2", "CiliumClusterwideNetworkPolicy", "ciliumclusterwidenetworkpolicies")
	create(t, s, "%s", strings.ReplaceAll(string(example[1]), "namespace: shop", "namespace: "+ns))
	const tlsPort = "{name: fingerpost-tls, containerPort: 15008}"
	for app, pod := range map[string]struct{ mode, ports string }{
		"cart": {"strict", tlsPort}, "web": {"permissive", tlsPort}, "ads": {"permissive", ""},
	} {
		create(t, s, `{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: %s, labels: {app: %[1]s, %[3]s: %s}}, spec: {
  initContainers: [{name: fingerpost-envoy, image: a, ports: [%s]}],
  containers: [{name: a, image: a, ports: [{containerPort: 50051}]}]}}`, app, ns, mtls.Label, pod.mode, pod.ports)
		create(t, s, `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: %s, namespace: %s}, spec: {
  endpointSelector: {matchLabels: {app: %[1]s}}, ingress: [{toPorts: [{ports: [{port: "50051"}], rules: {http: [{}]}}]}]}}`, app, ns)
	}
	create(t, s, `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: all}, specs: [{
  endpointSelector: {matchLabels: {"k8s:io.kubernetes.pod.namespace": %s}},
  ingress: [{toPorts: [{ports: [{port: "50051"}], rules: {http: [{}]}}]}]}]}`, ns)
	create(t, s, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p, namespace: %s},
  spec: {podSelector: {}, ingress: [{ports: [{port: 50051}]}]}}`, ns)

	r := check(t, s.Config, ns)
	about := "CiliumNetworkPolicy " + ns + "/"
	checkFinding(t, r, about+"cart", preflight.Missing, "strict pod "+ns+"/cart", "bypass strict mode")
	checkFinding(t, r, about+"web", preflight.Note, "port 15008 bypass the rule")
	checkFinding(t, r, about+"ads", preflight.Note, "before you allow that port or enable mTLS")
	checkFinding(t, r, "CiliumClusterwideNetworkPolicy all", preflight.Missing, "strict pod "+ns+"/cart")
	checkFinding(t, r, "other network policies", preflight.Note, "bypasses their L7 rules", "other ports")
	checkFinding(t, r, "NetworkPolicy "+ns+"/p", preflight.Missing, "bypasses Cilium's L7 rules")
	checkFound(t, r, about+"cart-from-web")
}
