//go:build integration

package preflight_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/cluster/startuptaint"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// create creates an object from YAML, and deletes it when the test ends.
func create(t *testing.T, s *harness.APIServer, format string, args ...any) {
	t.Helper()
	var o unstructured.Unstructured
	if err := yaml.Unmarshal(fmt.Appendf(nil, format, args...), &o.Object); err != nil {
		t.Fatal(err)
	}
	resource, _ := meta.UnsafeGuessKindToResource(o.GroupVersionKind())
	client := s.Dynamic(t).Resource(resource).Namespace(o.GetNamespace())
	if _, err := client.Create(t.Context(), &o, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := client.Delete(context.Background(), o.GetName(), *metav1.NewDeleteOptions(0)); err != nil {
			t.Error(err)
		}
	})
}

// createAgents creates the agents' DaemonSet. The other arguments are fields for its spec, pod and container.
func createAgents(t *testing.T, s *harness.APIServer, namespace, spec, pod, container string) {
	t.Helper()
	create(t, s, `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: fingerpost, namespace: %s}, spec: {
  selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: agent, image: fingerpost, %s}], %s}}, %s}}`,
		namespace, container, pod, spec)
}

func TestFullNodesAreCountedIfUpgradesSurge(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	const agent = "resources: {requests: {cpu: 100m, memory: 128Mi}}"
	cpu := func(amount string) string { return "image: app, resources: {requests: {cpu: " + amount + "}}" }
	for node, c := range map[string]struct {
		pods int
		spec string
	}{
		"exact":    {3, "containers: [{name: a, " + cpu("800m") + "}], initContainers: [{name: b, " + cpu("800m") + "}]"},
		"cpu":      {3, "containers: [{name: a, " + cpu("801m") + "}]"},
		"memory":   {3, "containers: [{name: a, image: app, resources: {requests: {memory: 800Mi}}}]"},
		"pods":     {2, "containers: [{name: a, image: app}]"},
		"sidecar":  {3, "containers: [{name: a, " + cpu("800m") + "}], initContainers: [{name: b, restartPolicy: Always, " + cpu("1m") + "}]"},
		"podlevel": {3, "containers: [{name: a, image: app}], resources: {requests: {cpu: 801m}}"},
	} {
		create(t, s, `{apiVersion: v1, kind: Node, metadata: {name: %s}, status: {allocatable: {cpu: 1, memory: 1Gi, pods: %d}}}`, node, c.pods)
		create(t, s, `{apiVersion: v1, kind: Pod, metadata: {name: app-%s, namespace: %s}, spec: {nodeName: %[1]s, %[3]s}}`, node, ns, c.spec)
		create(t, s, `{apiVersion: v1, kind: Pod, metadata: {name: agent-%s, namespace: %s, labels: {app.kubernetes.io/name: fingerpost}},
  spec: {nodeName: %[1]s, containers: [{name: agent, image: fingerpost, %[3]s}]}}`, node, ns, agent)
	}
	create(t, s, `{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: polite}, value: 1000, preemptionPolicy: Never}`)
	const surge, full = "updateStrategy: {rollingUpdate: {maxSurge: 10%, maxUnavailable: 0}}", "5 nodes (cpu, memory, podlevel, pods, sidecar)"
	for name, c := range map[string]struct {
		strategy, class string
		state           preflight.State
		want            []string
	}{
		"in place":    {"", "system-node-critical", preflight.Good, []string{"in place"}},
		"preempting":  {surge, "system-node-critical", preflight.Note, []string{full, "preempt", "agent.maxSurge=0"}},
		"never":       {surge, "polite", preflight.Note, []string{full, "hang"}},
		"no priority": {surge, `""`, preflight.Note, []string{full, "hang"}},
	} {
		t.Run(name, func(t *testing.T) {
			createAgents(t, s, ns, c.strategy, "priorityClassName: "+c.class, agent)
			checkFinding(t, check(t, s.Config, ns), "upgrades", c.state, c.want...)
		})
	}
}

func TestClusterDomainIsComparedWithTheAgents(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	const (
		coreDNS = `{apiVersion: v1, kind: ConfigMap, metadata: {name: coredns, namespace: kube-system}, data: {Corefile:
  ".:53 {\n  # kubernetes old.example\n  kubernetes corp.example. second.example in-addr.arpa ip6.arpa {\n  }\n}"}}`
		kubelet = `{apiVersion: v1, kind: ConfigMap, metadata: {name: kubelet-config, namespace: kube-system},
  data: {kubelet: "clusterDomain: cluster.local"}}`
		kubeDNS = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: kube-dns, namespace: kube-system}, spec: {
  selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: dns, image: dns, args: [--domain=corp.example.]}]}}}}`
		variable = "env: [{name: FINGERPOST_CLUSTER_DOMAIN, value: second.example}]"
	)
	for name, c := range map[string]struct {
		source, agent string
		state         preflight.State
		want          string
	}{
		"no source":   {"", "", preflight.Note, "if it is not cluster.local"},
		"kubeadm":     {kubelet, "", preflight.Good, "cluster.local, according to ConfigMap kube-system/kubelet-config"},
		"CoreDNS":     {coreDNS, "", preflight.Missing, "clusterDomain=corp.example"},
		"kube-dns":    {kubeDNS, "", preflight.Missing, "clusterDomain=corp.example"},
		"second zone": {coreDNS, variable, preflight.Good, "corp.example, second.example, according"},
		"flag":        {coreDNS, variable + ", args: [--cluster-domain, typo.example]", preflight.Missing, "agent.args"},
	} {
		t.Run(name, func(t *testing.T) {
			if c.source != "" {
				create(t, s, "%s", c.source)
			}
			createAgents(t, s, ns, "", "", c.agent)
			checkFinding(t, check(t, s.Config, ns), "DNS domain", c.state, c.want)
		})
	}
}

func TestEachAutoscalerGetsItsOwnAdvice(t *testing.T) {
	s := harness.SharedAPIServer(t)
	for name, c := range map[string]struct{ object, want string }{
		"Cluster Autoscaler": {`{apiVersion: v1, kind: ConfigMap, metadata: {name: cluster-autoscaler-status, namespace: kube-system}}`, "node groups"},
		"AKS":                {`{apiVersion: v1, kind: Node, metadata: {name: aks, labels: {kubernetes.azure.com/cluster: c}}}`, "initialization taint"},
		"Karpenter": {`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: nodepools.karpenter.sh}, spec: {
  group: karpenter.sh, scope: Cluster, names: {kind: NodePool, plural: nodepools},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`, "startupTaints"},
	} {
		t.Run(name, func(t *testing.T) {
			create(t, s, "%s", c.object)
			rig.Eventually(t, soon, func() error {
				return finding(check(t, s.Config, "fingerpost"), "autoscaler", preflight.Good, name, c.want, startuptaint.AutoscalerKey)
			})
		})
	}
}

func TestArchitecturesAreListed(t *testing.T) {
	s := harness.SharedAPIServer(t)
	for _, c := range []struct {
		architecture string
		state        preflight.State
		want         []string
	}{
		{"arm64", preflight.Good, []string{"arm64 (1 node)"}},
		{"amd64", preflight.Note, []string{"amd64 (1 node), arm64 (1 node)", "multi-arch"}},
		{"s390x", preflight.Note, []string{"no image for s390x"}},
	} {
		create(t, s, `{apiVersion: v1, kind: Node, metadata: {name: %s}, status: {nodeInfo: {architecture: %[1]s}}}`, c.architecture)
		checkFinding(t, check(t, s.Config, "fingerpost"), "architectures", c.state, c.want...)
	}
}

func TestNodesThatTheAgentsAvoidAreNoFailure(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	create(t, s, `{apiVersion: v1, kind: Node, metadata: {name: selected}}`)
	create(t, s, `{apiVersion: v1, kind: Node, metadata: {name: other}}`)
	createAgents(t, s, ns, "", "", "")
	s.SetReady(t, s.CreatePod(t, podtest.NewAgent(ns, "agent", "selected")), true)
	for desired, state := range map[int32]preflight.State{1: preflight.Note, 2: preflight.Missing} {
		d, err := s.Client.AppsV1().DaemonSets(ns).Get(t.Context(), "fingerpost", metav1.GetOptions{})
		if err == nil {
			d.Status.DesiredNumberScheduled = desired
			_, err = s.Client.AppsV1().DaemonSets(ns).UpdateStatus(t.Context(), d, metav1.UpdateOptions{})
		}
		if err != nil {
			t.Fatal(err)
		}
		checkFinding(t, check(t, s.Config, ns), "agents", state, "other")
	}
}

func TestUnreadableControllerIsNotTakenForAbsent(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	create(t, s, `{apiVersion: v1, kind: Namespace, metadata: {name: %s-tls,
  labels: {fingerpost.dev/tls: permissive, fingerpost.dev/inject: envoy, pod-security.kubernetes.io/enforce: baseline}}}`, ns)
	bind(t, s, ns, "reader", []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"*"}, Verbs: []string{"get", "list"}}})
	config := rest.CopyConfig(s.Config)
	config.Impersonate.UserName = "system:serviceaccount:" + ns + ":reader"
	defer harness.CloseIdleConnections(config)
	var r *preflight.Report
	rig.Eventually(t, soon, func() error {
		r = check(t, config, ns)
		return finding(r, "namespace "+ns+"-tls", preflight.Unknown, "missing RBAC permission", "cannot create")
	})
	checkFinding(t, r, "controller", preflight.Unknown, "missing RBAC permission")
	if text := fmt.Sprint(r.Findings); strings.Contains(text, "controller.enabled") {
		t.Error(text)
	}
}

func TestCheckOfOneNamespaceOmitsTheFaultsOfOthers(t *testing.T) {
	s := harness.SharedAPIServer(t)
	own, other := s.Namespace(t)+"-own", s.Namespace(t)+"-other"
	for _, ns := range []string{own, other} {
		create(t, s, `{apiVersion: v1, kind: Namespace, metadata: {name: %s, labels: {
  fingerpost.dev/inject: envoy, fingerpost.dev/tls: strikt, pod-security.kubernetes.io/enforce: baseline}}}`, ns)
		create(t, s, `{apiVersion: v1, kind: Service,
  metadata: {name: cart, namespace: %s, annotations: {fingerpost.dev/retry-onn: unavailable}}, spec: {ports: [{port: 80}]}}`, ns)
	}
	checkOnly := func(namespace string) *preflight.Report {
		r := &preflight.Report{Namespace: namespace}
		if err := preflight.Cluster(t.Context(), r, s.Config, "fingerpost"); err != nil {
			t.Fatal(err)
		}
		return r
	}
	r := checkOnly(own)
	checkFinding(t, r, "namespace "+own, preflight.Missing)
	checkFinding(t, r, "TLS in namespace "+own, preflight.Missing, "strikt")
	if !strings.Contains(fmt.Sprint(r.Findings), own+"/cart") {
		t.Errorf("no finding names the misspelled annotation: %+v", r.Findings)
	}
	for _, f := range r.Findings {
		if !f.IsInformational && strings.Contains(fmt.Sprint(f), other) {
			t.Errorf("a finding about another namespace: %+v", f)
		}
	}
	checkFinding(t, checkOnly(own+"s"), "namespace "+own+"s", preflight.Missing, "did you mean "+own)
}

func TestAmbientNamespacesConflictOnlyWithSidecars(t *testing.T) {
	s := harness.SharedAPIServer(t)
	for mode, state := range map[string]preflight.State{"envoy": preflight.Missing, "grpc": preflight.Good} {
		ns := s.Namespace(t) + "-ambient"
		create(t, s, `{apiVersion: v1, kind: Namespace, metadata: {name: %s,
  labels: {istio.io/dataplane-mode: ambient, fingerpost.dev/inject: %s}}}`, ns, mode)
		r := check(t, s.Config, "fingerpost")
		checkFinding(t, r, "namespace "+ns, state)
		checkFinding(t, r, "other meshes", preflight.Note, "Istio (namespace ")
	}
}

func TestWorkloadsThatSelectXDSOverTLSNeedNoSocket(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t) + "-baseline"
	create(t, s, `{apiVersion: v1, kind: Namespace, metadata: {name: %s,
  labels: {pod-security.kubernetes.io/enforce: baseline}, annotations: {fingerpost.dev/agent-connection: socket}}}`, ns)
	const deployment = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s, namespace: %s}, spec: {
  selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b, fingerpost.dev/inject: envoy}, annotations: {%s}},
  spec: {containers: [{name: web, image: web}]}}}}`
	create(t, s, deployment, "tls", ns, "fingerpost.dev/agent-connection: tls")
	checkFinding(t, check(t, s.Config, "fingerpost"), "namespace "+ns, preflight.Missing, "its pods use xDS over TLS", "controller.enabled=true")
	create(t, s, deployment, "socket", ns, "")
	checkFinding(t, check(t, s.Config, "fingerpost"), "namespace "+ns, preflight.Missing, "its pods use the agent socket")
}

func TestSandboxedRuntimesAreFoundByNameAndHandler(t *testing.T) {
	s := harness.SharedAPIServer(t)
	const class = `{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: %s}, handler: %s}`
	create(t, s, class, "nvidia", "nvidia")
	checkNoFinding(t, check(t, s.Config, "fingerpost"), "sandboxed runtimes")
	create(t, s, class, "gvisor", "runsc")
	create(t, s, class, "untrusted", "kata-qemu")
	checkFinding(t, check(t, s.Config, "fingerpost"), "sandboxed runtimes", preflight.Note, "gvisor, untrusted", "not recognize untrusted by")
}

func TestMTLSPodsAreFoundAfterTheirControllerAndLabelAreGone(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	create(t, s, `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
  metadata: {name: authorizationpolicies.policy.fingerpost.dev}, spec: {
  group: policy.fingerpost.dev, scope: Namespaced, names: {kind: AuthorizationPolicy, plural: authorizationpolicies},
  versions: [{name: v1alpha1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`)
	text, _, err := injection.Files([]injection.File{{Data: []byte(`{apiVersion: v1, kind: Pod, metadata: {name: web, labels: {fingerpost.dev/tls: strict}},
  spec: {serviceAccountName: default, containers: [{name: web, image: web}]}}`)}}, injection.Options{})
	var p corev1.Pod
	if err := errors.Join(err, yaml.Unmarshal(text, &p)); err != nil {
		t.Fatal(err)
	}
	p.Namespace, p.Labels = ns, nil
	defer s.Remove(t, s.CreatePod(t, &p))
	rig.Eventually(t, soon, func() error {
		return finding(check(t, s.Config, ns), "TLS between pods", preflight.Missing, ns, "the controller is not installed")
	})
}

func TestKubeletsThatSkipRestartsAreNamed(t *testing.T) {
	s := harness.SharedAPIServer(t)
	for node, version := range map[string]string{
		"older": "v1.34.3", "first": "v1.35.0", "last": "v1.35.3-eks-1a2b3c", "fixed": "v1.35.4+k3s1", "newer": "v1.36.0",
	} {
		create(t, s, `{apiVersion: v1, kind: Node, metadata: {name: %s}, status: {nodeInfo: {kubeletVersion: %s}}}`, node, version)
	}
	checkFinding(t, check(t, s.Config, "fingerpost"), "kubelet", preflight.Note, "2 nodes (first, last)")
}
