//go:build integration

package preflight_test

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

func amounts(cpu, memory string) corev1.ResourceList {
	list := corev1.ResourceList{}
	for name, v := range map[corev1.ResourceName]string{corev1.ResourceCPU: cpu, corev1.ResourceMemory: memory} {
		if v != "" {
			list[name] = resource.MustParse(v)
		}
	}
	return list
}

// createInjected dry-runs an injected pod in a namespace and returns the API server's error.
func createInjected(t *testing.T, s *harness.APIServer, namespace string, annotations map[string]string) error {
	t.Helper()
	pod := podtest.New(namespace, "web", podtest.Container("app"))
	pod.Annotations = annotations
	pod.Spec.Containers[0].Resources.Requests = amounts("200m", "128Mi")
	pod.Spec.Containers[0].Resources.Limits = amounts("200m", "128Mi")
	plain, err := yaml.Marshal(pod)
	if err != nil {
		t.Fatal(err)
	}
	text, _, err := injection.Files([]injection.File{{Data: plain}}, injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	var p corev1.Pod
	if err := yaml.Unmarshal(text, &p); err != nil {
		t.Fatal(err)
	}
	_, err = s.Client.CoreV1().Pods(namespace).Create(t.Context(), &p, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	return err
}

func TestQuotasThatRefuseSidecarsAreFoundAndTheAdviceHelps(t *testing.T) {
	s := harness.SharedAPIServer(t)
	container := func(item corev1.LimitRangeItem) *corev1.LimitRange {
		item.Type = corev1.LimitTypeContainer
		return &corev1.LimitRange{ObjectMeta: metav1.ObjectMeta{Name: "range"}, Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{item}}}
	}
	quota := func(names ...corev1.ResourceName) *corev1.ResourceQuota {
		hard := corev1.ResourceList{}
		for _, n := range names {
			hard[n] = resource.MustParse("100Gi")
		}
		return &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Name: "quota"}, Spec: corev1.ResourceQuotaSpec{Hard: hard}}
	}
	for name, c := range map[string]struct {
		limits *corev1.LimitRange
		quota  *corev1.ResourceQuota
		want   string // empty: sidecars are admitted
	}{
		"least CPU":             {container(corev1.LimitRangeItem{Min: amounts("150m", "")}), nil, "at least 150m of cpu"},
		"least memory":          {container(corev1.LimitRangeItem{Min: amounts("", "100Mi")}), nil, "at least 100Mi of memory"},
		"low minimum":           {container(corev1.LimitRangeItem{Min: amounts("5m", "1Mi"), Max: amounts("2", "2Gi")}), nil, ""},
		"ratio":                 {container(corev1.LimitRangeItem{Default: amounts("2", ""), MaxLimitRequestRatio: amounts("10", "")}), nil, "10 times the request"},
		"limits are counted":    {nil, quota(corev1.ResourceLimitsCPU, corev1.ResourceLimitsMemory), "each container needs a limit"},
		"with a default":        {container(corev1.LimitRangeItem{Default: amounts("500m", "256Mi")}), quota(corev1.ResourceLimitsCPU, corev1.ResourceLimitsMemory), ""},
		"low default limit":     {container(corev1.LimitRangeItem{Default: amounts("", "32Mi")}), nil, "below its request"},
		"ratio without a limit": {container(corev1.LimitRangeItem{MaxLimitRequestRatio: amounts("3", "3")}), nil, "each container needs a limit"},
		"several at once": {
			container(corev1.LimitRangeItem{Min: amounts("150m", ""), MaxLimitRequestRatio: amounts("", "2")}),
			quota(corev1.ResourceLimitsCPU, corev1.ResourceLimitsMemory), "at least 150m of cpu",
		},
		"requests": {nil, quota(corev1.ResourceRequestsCPU, corev1.ResourceRequestsMemory), ""},
	} {
		t.Run(name, func(t *testing.T) {
			ns, err := s.Client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{
				ObjectMeta: metav1.ObjectMeta{GenerateName: "quota-", Labels: map[string]string{injection.Label: injection.Envoy}},
			}, metav1.CreateOptions{})
			if err != nil {
				t.Fatal(err)
			}
			if c.limits != nil {
				if _, err := s.Client.CoreV1().LimitRanges(ns.Name).Create(t.Context(), c.limits, metav1.CreateOptions{}); err != nil {
					t.Fatal(err)
				}
			}
			if c.quota != nil {
				createQuota(t, s, ns.Name, c.quota)
			}
			r, about := check(t, s.Config, "fingerpost"), "quotas of "+ns.Name
			// The API server learns about the quota asynchronously.
			var refusal error
			rig.Eventually(t, soon, func() error {
				refusal = createInjected(t, s, ns.Name, nil)
				if (refusal != nil) != (c.want != "") {
					return fmt.Errorf("the API server returned %v", refusal)
				}
				return nil
			})
			if c.want == "" {
				checkNoFinding(t, r, about)
				checkFinding(t, r, "namespace "+ns.Name, preflight.Good)
				return
			}
			checkFinding(t, r, about, preflight.Missing, c.want)
			checkNoFinding(t, r, "namespace "+ns.Name)
			annotations := map[string]string{}
			for _, f := range r.Findings {
				for word := range strings.FieldsSeq(f.Command) {
					if key, value, ok := strings.Cut(word, "="); ok && f.About == about {
						annotations[key] = value
					}
				}
			}
			ns.Annotations = annotations
			if _, err := s.Client.CoreV1().Namespaces().Update(t.Context(), ns, metav1.UpdateOptions{}); err != nil {
				t.Fatal(err)
			}
			checkFinding(t, check(t, s.Config, "fingerpost"), "namespace "+ns.Name, preflight.Good)
			if err := createInjected(t, s, ns.Name, annotations); err != nil {
				t.Errorf("with %v the API server still returned %v", annotations, err)
			}
		})
	}
}

// The verdict on a Deployment must match the API server's response to its pod.
func TestQuotaVerdictUsesTheResourcesThatTheSidecarGets(t *testing.T) {
	s := harness.SharedAPIServer(t)
	for name, c := range map[string]struct {
		annotations, podLevel string
		inManifest            *injection.Resources // the flags of fingerpost inject; nil for injection by label
		want                  string               // empty: the pod is admitted
	}{
		"no limit":                        {want: "annotate the namespace"},
		"limit below the default request": {annotations: "fingerpost.dev/sidecar-memory-limit: 50Mi"},
		"pod-level resources":             {podLevel: "resources: {limits: {memory: 1Gi}},"},
		"manifest with a limit":           {inManifest: &injection.Resources{MemoryLimit: "256Mi"}},
		"manifest without a limit":        {inManifest: &injection.Resources{}, want: "inject it again"},
	} {
		t.Run(name, func(t *testing.T) {
			ns := s.Namespace(t)
			createQuota(t, s, ns, &corev1.ResourceQuota{
				ObjectMeta: metav1.ObjectMeta{Name: "quota"},
				Spec:       corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourceLimitsMemory: resource.MustParse("100Gi")}},
			})
			manifest := fmt.Appendf(nil, `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: %s}, spec: {
  selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b, fingerpost.dev/inject: envoy}, annotations: {%s}},
  spec: {%s containers: [{name: web, image: web, resources: {limits: {memory: 128Mi}}}]}}}}`, ns, c.annotations, c.podLevel)
			injected, _, err := injection.Files([]injection.File{{Data: manifest}},
				injection.Options{Resources: *cmp.Or(c.inManifest, &injection.Resources{})})
			var d appsv1.Deployment
			if err := errors.Join(err, yaml.Unmarshal(injected, &d)); err != nil {
				t.Fatal(err)
			}
			p := &corev1.Pod{ObjectMeta: d.Spec.Template.ObjectMeta, Spec: d.Spec.Template.Spec}
			p.APIVersion, p.Kind, p.Namespace, p.Name = "v1", "Pod", ns, "web"
			// The API server learns about the quota asynchronously.
			rig.Eventually(t, soon, func() error {
				_, err := s.Client.CoreV1().Pods(ns).Create(t.Context(), p, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
				if (err != nil) != (c.want != "") {
					return fmt.Errorf("the API server returned %v", err)
				}
				return nil
			})
			if c.inManifest != nil {
				manifest = injected
			}
			create(t, s, "%s", manifest)
			if c.want != "" {
				checkFinding(t, check(t, s.Config, "fingerpost"), "quotas of "+ns, preflight.Missing, c.want)
				return
			}
			pod, err := yaml.Marshal(p)
			if err != nil {
				t.Fatal(err)
			}
			create(t, s, "%s", pod)
			checkFinding(t, check(t, s.Config, "fingerpost"), "namespace "+ns, preflight.Good)
		})
	}
}

// createQuota creates a quota with the status that the quota controller would set.
func createQuota(t *testing.T, s *harness.APIServer, namespace string, q *corev1.ResourceQuota) {
	t.Helper()
	made, err := s.Client.CoreV1().ResourceQuotas(namespace).Create(t.Context(), q, metav1.CreateOptions{})
	if err == nil {
		made.Status.Hard, made.Status.Used = made.Spec.Hard, corev1.ResourceList{}
		for name := range made.Spec.Hard {
			made.Status.Used[name] = resource.MustParse("0")
		}
		_, err = s.Client.CoreV1().ResourceQuotas(namespace).UpdateStatus(t.Context(), made, metav1.UpdateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// The API server is configured like GKE's, and emulates a version without MutatingAdmissionPolicies.
func TestClusterThatAdmitsThePriorityClassOnlyWithAQuota(t *testing.T) {
	file := filepath.Join(t.TempDir(), "admission.yaml")
	if err := os.WriteFile(file, []byte(`
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: ResourceQuota
    configuration:
      apiVersion: apiserver.config.k8s.io/v1
      kind: ResourceQuotaConfiguration
      limitedResources:
        - resource: pods
          matchScopes: [{scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}]
`), 0o644); err != nil {
		t.Fatal(err)
	}
	s := harness.StartAPIServerWith(t, "--admission-control-config-file="+file, "--emulated-version=1.34")
	if _, err := s.Client.CoreV1().Nodes().Create(t.Context(), newNode("gke-1", map[string]string{"cloud.google.com/gke-nodepool": "p"}, "", "v1.34.1-gke.100"), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	r := check(t, s.Config, "fingerpost")
	checkFinding(t, r, "priority class", preflight.Good, "requires a ResourceQuota", "the chart's preset")
	checkFinding(t, r, "MutatingAdmissionPolicies", preflight.Note, "1.36 or later", "webhook")
	checkFinding(t, r, "what will work", preflight.Good, "agents on 1 node", "redirection to the sidecar on 1 of 1 nodes (estimated from kernel versions)",
		"helm install fingerpost daemonset/chart --namespace fingerpost --create-namespace --set platform=gke --set image.repository=registry.example/fingerpost --set-string image.tag=v1 --set controller.enabled=true")

	ns := s.Namespace(t)
	labels := map[string]string{"app.kubernetes.io/name": "fingerpost"}
	if _, err := s.Client.AppsV1().DaemonSets(ns).Create(t.Context(), &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Name: "fingerpost"},
		Spec: appsv1.DaemonSetSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "agent", Image: "fingerpost"}}},
		}},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	checkFinding(t, check(t, s.Config, ns), "priority class", preflight.Good, "no priority class")
	patch := []byte(`{"spec": {"template": {"spec": {"priorityClassName": "system-node-critical"}}}}`)
	if _, err := s.Client.AppsV1().DaemonSets(ns).Patch(t.Context(), "fingerpost", types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	checkFinding(t, check(t, s.Config, ns), "priority class", preflight.Missing, "has no ResourceQuota", "adds the quota")
	createQuota(t, s, ns, &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Name: "fingerpost"}, Spec: corev1.ResourceQuotaSpec{
		Hard: corev1.ResourceList{corev1.ResourcePods: resource.MustParse("1G")},
		ScopeSelector: &corev1.ScopeSelector{MatchExpressions: []corev1.ScopedResourceSelectorRequirement{
			{ScopeName: corev1.ResourceQuotaScopePriorityClass, Operator: corev1.ScopeSelectorOpIn, Values: []string{"system-node-critical"}},
		}},
	}})
	rig.Eventually(t, soon, func() error { return finding(check(t, s.Config, ns), "priority class", preflight.Good, "are admitted") })
}

func TestLimitRangeBelowTheDefaultCPURequestIsNoFinding(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns, err := s.Client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "quota-", Labels: map[string]string{injection.Label: injection.Envoy}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	create(t, s, `{apiVersion: v1, kind: LimitRange, metadata: {name: range, namespace: %s},
  spec: {limits: [{type: Container, max: {cpu: 50m}}]}}`, ns.Name)
	checkFinding(t, check(t, s.Config, "fingerpost"), "namespace "+ns.Name, preflight.Good)
}
