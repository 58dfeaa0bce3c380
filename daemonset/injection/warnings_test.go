//go:build integration

package injection_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

var dryRunAll = []string{metav1.DryRunAll}

// resourceOf returns the client for an object's kind. namespace is empty for a cluster-scoped kind.
func resourceOf(client dynamic.Interface, namespace string, o *unstructured.Unstructured) dynamic.ResourceInterface {
	resource, _ := meta.UnsafeGuessKindToResource(o.GroupVersionKind())
	return client.Resource(resource).Namespace(namespace)
}

func dryRunObject(t *testing.T, client dynamic.Interface, namespace string, object map[string]any) error {
	o := &unstructured.Unstructured{Object: object}
	_, err := resourceOf(client, namespace, o).Create(t.Context(), o, metav1.CreateOptions{DryRun: dryRunAll, FieldValidation: metav1.FieldValidationStrict})
	return err
}

// labelNamespace dry-runs kubectl label namespace.
func (w *workloads) labelNamespace(ns string, labels map[string]string) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"labels": labels}})
	if err == nil {
		_, err = w.all.Resource(corev1.SchemeGroupVersion.WithResource("namespaces")).
			Patch(w.t.Context(), ns, types.MergePatchType, patch, metav1.PatchOptions{DryRun: dryRunAll})
	}
	return err
}

// expectWarning repeats a request until its warnings contain want, or until it has none if want is empty.
func (w *workloads) expectWarning(want string, request func() error) {
	w.t.Helper()
	rig.Eventually(w.t, time.Minute, func() error {
		w.warnings.take()
		err := request()
		if got := w.warnings.take(); err == nil && (!strings.Contains(got, want) || want == "" && got != "") {
			err = fmt.Errorf("got warnings %q, want %q", got, want)
		}
		return err
	})
}

func TestLabelCausesAWarningWhileNothingInjects(t *testing.T) {
	s := harness.SharedAPIServer(t)
	text, err := injection.DisabledPolicy()
	if err != nil {
		t.Fatal(err)
	}
	ns := createFrom(t, s, text, func(string) bool { return true })
	w := &workloads{t: t, kind: "Deployment", warnings: &warnings{}}
	config := rest.CopyConfig(s.Config)
	config.WarningHandler = w.warnings
	w.all = dynamic.NewForConfigOrDie(config)
	w.client = w.all.Resource(kinds[w.kind].resource).Namespace(ns)
	creates := func(object map[string]any) func() error {
		return func() error { return dryRunObject(t, w.all, ns, object) }
	}
	const want = "label fingerpost.dev/inject has no effect because automatic injection is disabled"
	w.expectWarning(want, func() error { return w.labelNamespace(ns, map[string]string{injection.Label: injection.Envoy}) })
	w.expectWarning(want, creates(objects(t, []byte(`apiVersion: v1
kind: Pod
metadata: {name: web, labels: {fingerpost.dev/inject: grpc}}
spec: {containers: [{name: app, image: app}]}`))[0]))
	for w.kind = range kinds {
		w.expectWarning(want, creates(w.manifest("web", injection.Envoy, "").Object))
		w.expectWarning(want, creates(w.manifest("web", "", injection.Envoy).Object))
		w.expectWarning("", creates(w.manifest("web", injection.Never, "").Object))
		labeled, err := w.manifest("web", injection.Envoy, "").MarshalJSON()
		if err != nil {
			t.Fatal(err)
		}
		injected, _, err := injection.Manifests(labeled, injection.Options{})
		if err != nil {
			t.Fatal(err)
		}
		w.expectWarning("", creates(objects(t, injected)[0]))
	}
	w.kind = "Deployment"
	strict := w.manifest("web", "", "")
	strict.SetLabels(map[string]string{mtls.Label: mtls.Strict})
	w.expectWarning("label fingerpost.dev/tls has no effect", creates(strict.Object))
	w.create(w.manifest("web", "", ""))
	w.set("web", injection.Envoy)
	if got := w.warnings.take(); !strings.Contains(got, want) {
		t.Errorf("got warnings %q, want %q", got, want)
	}
	// Only a change of the label causes a warning, once the API server's cache has the labeled object.
	w.expectWarning("", func() error {
		w.set("web", injection.Envoy)
		return nil
	})
}

func TestChartWarnsExactlyIfNothingInjects(t *testing.T) {
	for _, c := range []struct {
		version, values string
		want            bool
	}{
		{"1.35", "controller.enabled=false", true},
		{"1.37", "injection.method=none", true},
		{"1.35", "controller.enabled=true", false},
		{"1.37", "controller.enabled=false", false},
	} {
		names := []string{}
		for _, o := range chartObjects(t, c.version, c.values) {
			names = append(names, nameOf(o))
		}
		if slices.Contains(names, "fingerpost-inject-disabled") != c.want {
			t.Errorf("Kubernetes %s, %s: got %v", c.version, c.values, names)
		}
	}
}

// GitOps tools compare atomic fields, such as selectors and rules, with the stored object.
func TestAPIServerAddsNoDefaultsToTheChartsObjects(t *testing.T) {
	client := harness.SharedAPIServer(t).Dynamic(t)
	for _, method := range []string{"policy", "webhook", "none"} {
		for _, object := range chartObjects(t, "1.37", "controller.enabled=true,injection.method="+method) {
			o := &unstructured.Unstructured{Object: object}
			stored, err := resourceOf(client, "", o).Create(t.Context(), o, metav1.CreateOptions{DryRun: dryRunAll})
			if err != nil {
				t.Fatal(err)
			}
			for _, field := range []string{"spec", "webhooks"} {
				want, err1 := json.Marshal(object[field])
				got, err2 := json.Marshal(stored.Object[field])
				if err := errors.Join(err1, err2); err != nil || string(got) != string(want) {
					t.Errorf("%s %s is stored as (%v)\n%s\nwant\n%s", o.GetKind(), o.GetName(), err, got, want)
				}
			}
			if o.GetKind() == "MutatingWebhookConfiguration" && o.GetAnnotations()["admissions.enforcer/disabled"] != "true" {
				t.Error("AKS would edit the webhook's namespace selectors")
			}
		}
	}
}

func TestNamespaceLabelCausesAWarningIfItIsIneffective(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := install(t, s)
	w := workloadsOf(t, s, ns, "Deployment")
	ambient := func(mode string) func() error {
		return func() error {
			return w.labelNamespace(ns, map[string]string{injection.Label: mode, "istio.io/dataplane-mode": "ambient"})
		}
	}
	w.expectWarning("has no effect: the namespace is in Istio ambient mode", ambient(injection.Envoy))
	w.expectWarning("", ambient(injection.GRPC))
	update(t, s, ns, func(n *corev1.Namespace) { n.Annotations = sidecarAnnotations("cpu-limit=much") })
	w.expectWarning("invalid annotation fingerpost.dev/sidecar-cpu-limit has no effect", ambient(injection.GRPC))
}

// In each case the label causes a warning and the pod is rejected. The annotation that the warning names fixes both.
func TestLabelCausesAWarningIfTheNamespaceRejectsSidecars(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := install(t, s)
	w := workloadsOf(t, s, ns, "Deployment")
	for _, c := range []struct{ kind, spec, annotations, want, fix string }{
		{"ResourceQuota", "{hard: {limits.cpu: '8', limits.memory: 8Gi}}", "", "without a memory limit", "memory-limit=256Mi cpu-limit=1"},
		{"LimitRange", "{limits: [{type: Container, min: {cpu: 150m}}]}", "", "cpu request is below the minimum", "cpu-request=150m"},
		{"LimitRange", "{limits: [{type: Container, default: {cpu: 50m}}]}", "cpu-request=80m", "cpu request is above the default limit", ""},
		{"LimitRange", "{limits: [{type: Container, max: {cpu: '1'}}]}", "cpu-limit=2", "cpu limit is above the maximum", "cpu-limit=1"},
		{"LimitRange", "{limits: [{type: Container, default: {memory: 32Mi}}]}", "", "memory request is above the default limit", "memory-limit=64Mi"},
		{"LimitRange", "{limits: [{type: Container, default: {cpu: '1'}, maxLimitRequestRatio: {cpu: '4'}}]}", "", "cpu limit is too high", "cpu-limit=40m"},
	} {
		o := &unstructured.Unstructured{Object: fromYAML[map[string]any](t, "{apiVersion: v1, metadata: {name: team}, kind: "+c.kind+", spec: "+c.spec+"}")}
		client := resourceOf(w.all, ns, o)
		o, err := client.Create(t.Context(), o, metav1.CreateOptions{})
		if err == nil && c.kind == "ResourceQuota" { // imitate the quota controller
			o.Object["status"] = fromYAML[map[string]any](t, "{hard: {limits.cpu: '8', limits.memory: 8Gi}, used: {limits.cpu: '0', limits.memory: '0'}}")
			_, err = client.UpdateStatus(t.Context(), o, metav1.UpdateOptions{})
		}
		if err != nil {
			t.Fatal(err)
		}
		p := pod(injection.Envoy, func(p *corev1.Pod) {
			p.Spec.Containers[0].Resources = fromYAML[corev1.ResourceRequirements](t, "{limits: {cpu: 200m, memory: 128Mi}}")
		})
		for _, step := range []struct{ annotations, warning string }{{c.annotations, c.want}, {c.fix, ""}} {
			update(t, s, ns, func(n *corev1.Namespace) { n.Annotations = sidecarAnnotations(step.annotations) })
			w.expectWarning(step.warning, func() error { return w.labelNamespace(ns, map[string]string{injection.Label: injection.Envoy}) })
			w.expectWarning(step.warning, func() error { return dryRunObject(t, w.all, ns, w.manifest("web", injection.Envoy, "").Object) })
			w.expectWarning("", func() error { return dryRunObject(t, w.all, ns, w.manifest("web", injection.GRPC, "").Object) })
			rig.Eventually(t, time.Minute, func() error {
				if _, err := dryRun(s, ns, p); (err == nil) != (step.warning == "") {
					return fmt.Errorf("%s with annotations %q: creating a pod returned %v", c.spec, step.annotations, err)
				}
				return nil
			})
		}
		if err := client.Delete(t.Context(), "team", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLabelCausesAWarningIfDefaultRequestsCanExceedPodLevelResources(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := install(t, s)
	w := workloadsOf(t, s, ns, "Deployment")
	limits := fromYAML[*corev1.LimitRange](t,
		"{metadata: {name: team}, spec: {limits: [{type: Container, defaultRequest: {cpu: 100m}}]}}")
	if _, err := s.Client.CoreV1().LimitRanges(ns).Create(t.Context(), limits, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ annotations, warning string }{
		{"{}", "LimitRange team gives the sidecar a default cpu request, which can exceed the pod-level resources: " +
			"set the annotation fingerpost.dev/sidecar-cpu-request on the pod template"},
		{"{fingerpost.dev/sidecar-cpu-request: '0'}", ""},
	} {
		deployment := fromYAML[map[string]any](t, `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, labels: {fingerpost.dev/inject: envoy}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: `+c.annotations+`}
    spec: {resources: {requests: {cpu: 100m}}, containers: [{name: app, image: app}]}`)
		w.expectWarning(c.warning, func() error { return dryRunObject(t, w.all, ns, deployment) })
		if _, err := dryRun(s, ns, podOf(t, deployment)); (err == nil) != (c.warning == "") {
			t.Errorf("with annotations %s, creating a pod returned %v", c.annotations, err)
		}
	}
}

func TestRollbackCausesAWarningWithACommandThatWorks(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkRollback(t, s, install(t, s))
}

func checkRollback(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	path, cache := harness.Tool(t, "kubectl"), t.TempDir()
	kubectl := func(command string) string {
		t.Helper()
		args := append([]string{"--kubeconfig", s.Kubeconfig, "--cache-dir", cache, "-n", ns}, strings.Fields(command)...)
		out, err := exec.Command(path, args...).CombinedOutput()
		if err != nil {
			t.Fatalf("kubectl %s: %v\n%s", command, err, out)
		}
		return string(out)
	}
	w := workloadsOf(t, s, ns, "Deployment")
	for name, label := range map[string]string{"sidecar": injection.Label + "=envoy", "mtls": mtls.Label + "=strict"} {
		// Imitate the Deployment controller, which keeps a ReplicaSet for each revision.
		revisions := 0
		record := func() *appsv1.Deployment {
			t.Helper()
			d, err := s.Client.AppsV1().Deployments(ns).Get(t.Context(), name, metav1.GetOptions{})
			if err != nil {
				t.Fatal(err)
			}
			revisions++
			set := &appsv1.ReplicaSet{
				ObjectMeta: metav1.ObjectMeta{
					Name: fmt.Sprint(name, revisions), Labels: d.Spec.Template.Labels, Annotations: d.Annotations,
					OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(d, appsv1.SchemeGroupVersion.WithKind("Deployment"))},
				},
				Spec: appsv1.ReplicaSetSpec{Selector: d.Spec.Selector, Template: d.Spec.Template},
			}
			metav1.SetMetaDataAnnotation(&set.ObjectMeta, "deployment.kubernetes.io/revision", fmt.Sprint(revisions))
			if _, err := s.Client.AppsV1().ReplicaSets(ns).Create(t.Context(), set, metav1.CreateOptions{}); err != nil {
				t.Fatal(err)
			}
			return d
		}
		w.create(w.manifest(name, "", ""))
		original := record()
		quietly := func(command string) {
			t.Helper()
			if out := kubectl(command); strings.Contains(out, "Warning") {
				t.Errorf("kubectl %s printed\n%s", command, out)
			}
		}
		quietly("label deployment " + name + " " + label)
		record()
		quietly("set image deployment/" + name + " app=next")
		record()
		quietly("rollout undo deployment/" + name) // to a revision with the label

		out := kubectl("rollout undo deployment/" + name + " --to-revision=1")
		advice := regexp.MustCompile(`a rollback does not change it for the pods: run kubectl (.*)`).FindStringSubmatch(out)
		if advice == nil {
			t.Fatalf("kubectl rollout undo printed\n%s", out)
		}
		quietly("annotate deployment " + name + " team=shop")
		quietly(advice[1])
		if d := record(); !reflect.DeepEqual(d.Spec.Template, original.Spec.Template) || strings.Contains(fmt.Sprint(d.Annotations), "fingerpost") {
			t.Errorf("after kubectl %s: annotations %v, template %+v", advice[1], d.Annotations, d.Spec.Template)
		}
	}
}

func TestLabelOfAnArgoRolloutIsCopiedToItsPods(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkArgoRollouts(t, s, install(t, s))
}

// checkArgoRollouts uses a stand-in for the CRD of Argo Rollouts.
func checkArgoRollouts(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	w := workloadsOf(t, s, ns, "Deployment")
	s.InstallCRDs(t, harness.RolloutCRD(t))
	rollout := w.manifest("canary", injection.Envoy, "")
	rollout.SetGroupVersionKind(schema.GroupVersionKind{Group: "argoproj.io", Version: "v1alpha1", Kind: "Rollout"})
	w.client = resourceOf(w.all, ns, rollout)
	w.expectWarning("", func() error { return dryRunObject(t, w.all, ns, rollout.Object) })
	if got := w.label(w.create(rollout)); got != injection.Envoy {
		t.Errorf("the template has the label %q", got)
	}
	if got := w.label(w.set("canary", "")); got != "" {
		t.Errorf("without the label, the template has %q", got)
	}
	reference := runtime.DeepCopyJSON(rollout.Object)
	reference["metadata"].(map[string]any)["name"] = "reference"
	reference["spec"] = map[string]any{"workloadRef": map[string]any{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}}
	w.expectWarning("label the workload in its workloadRef", func() error { return dryRunObject(t, w.all, ns, reference) })
}
