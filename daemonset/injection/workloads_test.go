//go:build integration

package injection_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// workloads creates and updates objects of one kind in a namespace that has the policies.
type workloads struct {
	t        *testing.T
	kind     string
	all      dynamic.Interface
	client   dynamic.ResourceInterface
	warnings *warnings
}

// warnings records the warnings of the API server.
type warnings struct {
	mu  sync.Mutex
	all []string
}

func (w *warnings) HandleWarningHeader(_ int, _, text string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.all = append(w.all, text)
}

// take returns the warnings since the last call.
func (w *warnings) take() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	text := strings.Join(w.all, "\n")
	w.all = nil
	return text
}

// kinds are the resources whose label is copied, with the path of their pod template.
var kinds = map[string]struct {
	resource schema.GroupVersionResource
	template []string
}{
	"Deployment":  {appsv1.SchemeGroupVersion.WithResource("deployments"), []string{"spec", "template"}},
	"StatefulSet": {appsv1.SchemeGroupVersion.WithResource("statefulsets"), []string{"spec", "template"}},
	"DaemonSet":   {appsv1.SchemeGroupVersion.WithResource("daemonsets"), []string{"spec", "template"}},
	"ReplicaSet":  {appsv1.SchemeGroupVersion.WithResource("replicasets"), []string{"spec", "template"}},
	"Job":         {batchv1.SchemeGroupVersion.WithResource("jobs"), []string{"spec", "template"}},
	"CronJob":     {batchv1.SchemeGroupVersion.WithResource("cronjobs"), []string{"spec", "jobTemplate", "spec", "template"}},
}

func workloadsOf(t *testing.T, s *harness.APIServer, namespace, kind string) *workloads {
	t.Helper()
	w := &workloads{t: t, kind: kind, warnings: &warnings{}}
	config := rest.CopyConfig(s.Config)
	config.WarningHandler = w.warnings
	client, err := dynamic.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	w.all, w.client = client, client.Resource(kinds[kind].resource).Namespace(namespace)
	// New policies become active after a moment.
	try := func(label string) (*unstructured.Unstructured, error) {
		return w.client.Create(t.Context(), w.manifest("probe", label, ""), metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	}
	rig.Eventually(t, time.Minute, func() error {
		o, err := try(injection.Envoy)
		if err == nil && w.label(o) != injection.Envoy {
			return errors.New("the label is not carried over")
		}
		if err == nil {
			_, err = try("unknown")
		}
		if err == nil && w.warnings.take() == "" {
			return errors.New("nobody warns")
		}
		return err
	})
	return w
}

// manifest returns a workload with the given workload and template labels. An empty value omits the label.
func (w *workloads) manifest(name, own, template string) *unstructured.Unstructured {
	w.t.Helper()
	pod := map[string]any{"spec": map[string]any{"containers": []any{map[string]any{"name": "app", "image": "app"}}}}
	labels := map[string]any{}
	var spec map[string]any
	switch w.kind {
	case "CronJob":
		pod["spec"].(map[string]any)["restartPolicy"] = "Never"
		spec = map[string]any{"schedule": "* * * * *", "jobTemplate": map[string]any{"spec": map[string]any{"template": pod}}}
	case "Job":
		pod["spec"].(map[string]any)["restartPolicy"] = "Never"
		spec = map[string]any{"template": pod}
	default:
		labels["app"] = name
		spec = map[string]any{"selector": map[string]any{"matchLabels": map[string]any{"app": name}}, "template": pod}
		if w.kind == "StatefulSet" {
			spec["serviceName"] = name
		}
	}
	if template != "" {
		labels[injection.Label] = template
	}
	if len(labels) > 0 {
		pod["metadata"] = map[string]any{"labels": labels}
	}
	o := &unstructured.Unstructured{Object: map[string]any{"spec": spec}}
	o.SetGroupVersionKind(kinds[w.kind].resource.GroupVersion().WithKind(w.kind))
	o.SetName(name)
	if own != "" {
		o.SetLabels(map[string]string{injection.Label: own})
	}
	return o
}

func (w *workloads) create(o *unstructured.Unstructured) *unstructured.Unstructured {
	w.t.Helper()
	o, err := w.client.Create(w.t.Context(), o, metav1.CreateOptions{FieldValidation: metav1.FieldValidationStrict})
	if err != nil {
		w.t.Fatal(err)
	}
	return o
}

// set changes the label like kubectl label. An empty value removes it.
func (w *workloads) set(name, value string) *unstructured.Unstructured {
	w.t.Helper()
	patch := map[string]any{injection.Label: nil}
	if value != "" {
		patch[injection.Label] = value
	}
	text, err := json.Marshal(map[string]any{"metadata": map[string]any{"labels": patch}})
	if err != nil {
		w.t.Fatal(err)
	}
	o, err := w.client.Patch(w.t.Context(), name, types.MergePatchType, text, metav1.PatchOptions{FieldManager: "kubectl-label"})
	if err != nil {
		w.t.Fatal(err)
	}
	return o
}

// label returns the label of the template.
func (w *workloads) label(o *unstructured.Unstructured) string {
	w.t.Helper()
	labels, _, err := unstructured.NestedStringMap(o.Object, append(kinds[w.kind].template, "metadata", "labels")...)
	if err != nil {
		w.t.Fatal(err)
	}
	return labels[injection.Label]
}

// spec returns the part of the object that its controller reads.
func spec(t *testing.T, o *unstructured.Unstructured) string {
	t.Helper()
	text, err := yaml.Marshal(o.Object["spec"])
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// A user only needs to label the workload: kubectl label deployment cart fingerpost.dev/inject=envoy. The change of the
// template starts a rollout.
func TestLabelOfAWorkloadIsCarriedOverToItsPods(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkLabelsOfWorkloads(t, s, install(t, s))
}

func checkLabelsOfWorkloads(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	for kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			w := workloadsOf(t, s, ns, kind)
			want := func(o *unstructured.Unstructured, label string) {
				t.Helper()
				if got := w.label(o); got != label {
					t.Errorf("the template has the label %q, want %q", got, label)
				}
			}
			want(w.create(w.manifest("labelled", injection.GRPC, "")), injection.GRPC)
			want(w.create(w.manifest("both", injection.GRPC, injection.Envoy)), injection.Envoy)
			want(w.create(w.manifest("off", injection.Never, "")), injection.Never) // its namespace may have the label
			if kind == "Job" {                                                      // whose template cannot change
				w.create(w.manifest("cart", "", ""))
				w.warnings.take()
				want(w.set("cart", injection.Envoy), "")
				if got := w.warnings.take(); !strings.Contains(got, "recreate the Job") {
					t.Errorf("got warnings %q", got)
				}
				return
			}
			plain := w.create(w.manifest("cart", "", ""))
			for range 2 {
				on := w.set("cart", injection.Envoy)
				want(on, injection.Envoy)
				if on.GetGeneration() == plain.GetGeneration() {
					t.Error("its controller sees no change")
				}
				want(w.set("cart", injection.GRPC), injection.GRPC)
				want(w.set("cart", injection.Never), injection.Never)
				without := w.set("cart", "")
				annotations := without.GetAnnotations()
				delete(annotations, appsv1.DeprecatedTemplateGeneration) // the API server's own
				if spec(t, without) != spec(t, plain) || len(annotations) != 0 {
					t.Errorf("without the label it is\n%s\nwith annotations %v, and was\n%s", spec(t, without), annotations, spec(t, plain))
				}
			}
			// A label that the user set on the template is preserved.
			w.create(w.manifest("written", "", injection.GRPC))
			for _, label := range []string{injection.Envoy, injection.GRPC, injection.Never, ""} {
				want(w.set("written", label), injection.GRPC)
			}
			if got := w.warnings.take(); got != "" {
				t.Errorf("got warnings %q", got)
			}
		})
	}
}

// A Deployment owns ReplicaSets, and an operator can own StatefulSets. The owner would keep reverting any change to the
// template.
func TestWorkloadsThatAControllerOwnsAreLeftAlone(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkOwnedWorkloads(t, s, install(t, s))
}

func checkOwnedWorkloads(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	w := workloadsOf(t, s, ns, "StatefulSet")
	o := w.manifest("db", "", "")
	o.SetOwnerReferences([]metav1.OwnerReference{harness.OwnedBy("Database", "main", "1")})
	w.create(o)
	w.warnings.take()
	if got := w.label(w.set("db", injection.Envoy)); got != "" {
		t.Errorf("its template has the label %q", got)
	}
	if got := w.warnings.take(); !strings.Contains(got, "label the Database main") {
		t.Errorf("got warnings %q", got)
	}
	// The controller gets no warnings.
	o, err := w.client.Get(t.Context(), "db", metav1.GetOptions{})
	if err == nil {
		o.SetAnnotations(map[string]string{"revision": "2"})
		_, err = w.client.Update(t.Context(), o, metav1.UpdateOptions{})
	}
	if got := w.warnings.take(); err != nil || got != "" {
		t.Errorf("%v, got warnings %q", err, got)
	}
}

func TestMisspelledLabelCausesAWarning(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := install(t, s)
	w := workloadsOf(t, s, ns, "Deployment")
	w.create(w.manifest("cart", "", ""))
	w.warnings.take()
	for _, c := range []struct{ label, want string }{{injection.Envoy, ""}, {"enovy", "must be one of envoy, grpc, false"}} {
		patch := fmt.Sprintf(`{"metadata":{"labels":{%q:%q}}}`, injection.Label, c.label)
		_, err := w.all.Resource(corev1.SchemeGroupVersion.WithResource("namespaces")).Patch(t.Context(), ns, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		if got := w.warnings.take(); err != nil || !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("namespace with the label %s: %v, got warnings %q", c.label, err, got)
		}
	}
	if got := w.label(w.set("cart", "enovy")); got != "" {
		t.Errorf("its template has the label %q", got)
	}
	if got := w.warnings.take(); !strings.Contains(got, "must be one of envoy, grpc, false") {
		t.Errorf("got warnings %q", got)
	}
}

// apply does the three-way merge of kubectl apply, and reports whether that changed the object.
func (w *workloads) apply(manifest *unstructured.Unstructured) (o *unstructured.Unstructured, changed bool) {
	w.t.Helper()
	const last = corev1.LastAppliedConfigAnnotation
	text, err := manifest.MarshalJSON()
	if err != nil {
		w.t.Fatal(err)
	}
	m := manifest.DeepCopy()
	annotations := maps.Clone(m.GetAnnotations())
	if annotations == nil {
		annotations = map[string]string{}
	}
	annotations[last] = string(text)
	m.SetAnnotations(annotations)
	live, err := w.client.Get(w.t.Context(), m.GetName(), metav1.GetOptions{})
	if err != nil {
		return w.create(m), true
	}
	modified, err1 := m.MarshalJSON()
	current, err2 := live.MarshalJSON()
	meta, err3 := strategicpatch.NewPatchMetaFromStruct(appsv1.Deployment{})
	if err := errors.Join(err1, err2, err3); err != nil {
		w.t.Fatal(err)
	}
	patch, err := strategicpatch.CreateThreeWayMergePatch([]byte(live.GetAnnotations()[last]), modified, current, meta, true)
	if err != nil {
		w.t.Fatal(err)
	}
	if string(patch) == "{}" {
		return live, false
	}
	o, err = w.client.Patch(w.t.Context(), m.GetName(), types.StrategicMergePatchType, patch, metav1.PatchOptions{FieldManager: "kubectl-client-side-apply"})
	if err != nil {
		w.t.Fatal(err)
	}
	return o, true
}

// serverSide applies a manifest with server-side apply, as GitOps tools do every few minutes.
func (w *workloads) serverSide(manifest *unstructured.Unstructured) (o *unstructured.Unstructured, changed bool) {
	w.t.Helper()
	before := ""
	if live, err := w.client.Get(w.t.Context(), manifest.GetName(), metav1.GetOptions{}); err == nil {
		before = live.GetResourceVersion()
	}
	o, err := w.client.Apply(w.t.Context(), manifest.GetName(), manifest, metav1.ApplyOptions{FieldManager: "gitops"})
	if err != nil {
		w.t.Fatal(err)
	}
	return o, o.GetResourceVersion() != before
}

// Applying a manifest again neither removes the label from the template nor starts a rollout, whether the label is in the
// manifest or was set with kubectl label.
func TestLabelOfAWorkloadStaysWhenManifestsAreAppliedAgain(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkAppliedAgain(t, s, install(t, s))
}

func checkAppliedAgain(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	w := workloadsOf(t, s, ns, "Deployment")
	for how, apply := range map[string]func(*unstructured.Unstructured) (*unstructured.Unstructured, bool){"client": w.apply, "server": w.serverSide} {
		for _, inManifest := range []bool{true, false} {
			name := fmt.Sprintf("%s-%t", how, inManifest)
			t.Run(name, func(t *testing.T) {
				plain := w.manifest(name, "", "")
				manifest := plain
				if inManifest {
					manifest = w.manifest(name, injection.Envoy, "")
				}
				o, _ := apply(manifest)
				if !inManifest {
					o = w.set(name, injection.Envoy)
				}
				generation := o.GetGeneration()
				for range 3 {
					again, changed := apply(manifest)
					if changed || w.label(again) != injection.Envoy || again.GetGeneration() != generation {
						t.Fatalf("changed: %t, label of the template %q, generation %d after %d", changed, w.label(again), again.GetGeneration(), generation)
					}
				}
				// The label also stays after another change of the manifest.
				scaled := manifest.DeepCopy()
				if err := unstructured.SetNestedField(scaled.Object, int64(3), "spec", "replicas"); err != nil {
					t.Fatal(err)
				}
				if o, changed := apply(scaled); !changed || w.label(o) != injection.Envoy {
					t.Errorf("after another change of the manifest: changed: %t, label %q", changed, w.label(o))
				}
				if inManifest {
					o, _ = apply(plain)
				} else {
					o = w.set(name, "")
				}
				if got := w.label(o); got != "" {
					t.Errorf("without the label the template has %q", got)
				}
			})
		}
	}
}

// Before Kubernetes 1.36, kubectl apply installs only the validating policies. They must not deny pods, because no
// policy injects them.
func TestOlderClustersRefuseNoPod(t *testing.T) {
	s := harness.StartAPIServerWith(t, "--emulated-version=1.35")
	ns := create(t, s, func(kind string) bool { return !strings.HasPrefix(kind, "Mutating") })
	config := rest.CopyConfig(s.Config)
	w := &workloads{t: t, kind: "Deployment", warnings: &warnings{}}
	config.WarningHandler = w.warnings
	client, err := dynamic.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	w.client = client.Resource(kinds[w.kind].resource).Namespace(ns)
	// All policies become active at the same time.
	rig.Eventually(t, time.Minute, func() error {
		_, err := w.client.Create(t.Context(), w.manifest("cart", injection.Envoy, ""), metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if got := w.warnings.take(); err == nil && !strings.Contains(got, "requires Kubernetes 1.36") {
			err = fmt.Errorf("got warnings %q", got)
		}
		return err
	})
	if p, err := dryRun(s, ns, pod(injection.Envoy, nil)); err != nil || injection.Injected(p) {
		t.Errorf("injected: %t, %v", err == nil && injection.Injected(p), err)
	}
}
