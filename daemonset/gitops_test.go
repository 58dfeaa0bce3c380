//go:build integration

package daemonset_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/fingerpost/fingerpost/internal/authz"
)

// builtIn enables every object whose kind is part of Kubernetes.
const builtIn = "image.repository=r,image.tag=t,controller.enabled=true,startupTaint.enabled=true," +
	"networkPolicy.enabled=true,grafanaDashboard.enabled=true"

func TestOtherWaysToInstall(t *testing.T) {
	t.Parallel()
	c := startCluster(t, "1.37")

	t.Run("subchart in kube-system", func(t *testing.T) {
		parent := filepath.Dir(c.write(t, "parent/Chart.yaml", `
apiVersion: v2
name: parent
version: 1.0.0
dependencies: [{name: fingerpost, version: 0.0.0, condition: fingerpost.enabled}]
`))
		c.write(t, "parent/values.yaml", `
global: {region: west}
fingerpost:
  enabled: true
  platform: kind
  image: {tag: 20260101}
  agent: {resources: {limits: {}}}
  controller: {enabled: true}
  injection: {method: webhook}
`)
		must(t, os.CopyFS(filepath.Join(parent, "charts/fingerpost"), os.DirFS("chart")))
		c.run(t, "helm install parent -n kube-system "+parent)
		set, err := c.Client.AppsV1().DaemonSets("kube-system").Get(t.Context(), "fingerpost", metav1.GetOptions{})
		must(t, err)
		agent := set.Spec.Template.Spec.Containers[0]
		if r := agent.Resources; agent.Image != "fingerpost:20260101" || r.Limits != nil || r.Requests.Cpu().String() != "100m" {
			t.Errorf("the agent has the image %s and the resources %v", agent.Image, r)
		}
		for _, request := range []string{"list pods", "get configmaps/extension-apiserver-authentication"} {
			c.eventually(t, "kubectl auth can-i -n kube-system --as system:serviceaccount:kube-system:fingerpost-controller "+request, "yes")
		}
		c.run(t, "helm upgrade --no-hooks parent -n kube-system --set fingerpost.enabled=false "+parent)
		if c.hasController(t, "kube-system") {
			t.Error("a disabled subchart has a controller")
		}
		c.run(t, "kubectl delete crd "+authz.CRDName)
	})

	t.Run("server-side apply", func(t *testing.T) {
		c.run(t, "kubectl create namespace "+agents)
		for _, method := range []string{"policy", "webhook", "none"} {
			manifests, err := templateText(t, builtIn+",injection.method="+method)
			must(t, err)
			file := c.write(t, "manifests.yaml", manifests)
			apply := func() map[string]*unstructured.Unstructured {
				var list unstructured.UnstructuredList
				out := c.run(t, "kubectl apply --server-side --field-manager=gitops --show-managed-fields -o json -f "+file)
				must(t, list.UnmarshalJSON([]byte(out[strings.Index(out, "{\n"):])))
				byName := map[string]*unstructured.Unstructured{}
				for _, o := range list.Items {
					byName[fullName(&o)] = &o
				}
				return byName
			}
			first, second := apply(), apply()
			for _, o := range parse(t, []byte(manifests)) {
				name := fullName(o)
				if a, b := withoutStatus(first[name]), withoutStatus(second[name]); !reflect.DeepEqual(a, b) {
					t.Errorf("%s: the second apply changed %s from\n%s\nto\n%s", method, name, text(t, a), text(t, b))
				}
				var owned map[string]any
				must(t, json.Unmarshal(appliedFields(second[name]).FieldsV1.GetRawBytes(), &owned))
				for _, d := range drift(t, name, owned, o.Object, second[name].Object) {
					t.Errorf("%s: %s", method, d)
				}
			}
		}
	})
}

func fullName(o *unstructured.Unstructured) string {
	return o.GetKind() + "/" + o.GetNamespace() + "/" + o.GetName()
}

func appliedFields(o *unstructured.Unstructured) metav1.ManagedFieldsEntry {
	all := o.GetManagedFields()
	return all[slices.IndexFunc(all, func(f metav1.ManagedFieldsEntry) bool { return f.Manager == "gitops" })]
}

// withoutStatus removes what the API server's own controllers change.
func withoutStatus(o *unstructured.Unstructured) map[string]any {
	o = o.DeepCopy()
	delete(o.Object, "status")
	o.SetResourceVersion("")
	o.SetManagedFields([]metav1.ManagedFieldsEntry{appliedFields(o)})
	return o.Object
}

// drift compares the fields that a manager owns, in FieldsV1 format, with what it applied. A leaf of owned is atomic,
// so GitOps tools report anything that the API server defaults within it as a difference.
func drift(t *testing.T, path string, owned map[string]any, applied, live any) []string {
	if len(owned) == 0 {
		if a, l := text(t, applied), text(t, live); a != l {
			return []string{fmt.Sprintf("%s is applied as\n%sand stored as\n%s", path, a, l)}
		}
		return nil
	}
	var all []string
	for _, key := range slices.Sorted(maps.Keys(owned)) {
		if kind, name, _ := strings.Cut(key, ":"); kind == "f" || kind == "k" {
			all = append(all, drift(t, path+"."+name, owned[key].(map[string]any), child(t, applied, key), child(t, live, key))...)
		}
	}
	return all
}

// child returns the field (f:NAME) or list item (k:JSON) of a value, or nil.
func child(t *testing.T, value any, key string) any {
	if name, ok := strings.CutPrefix(key, "f:"); ok {
		fields, _ := value.(map[string]any)
		return fields[name]
	}
	var keys map[string]any
	must(t, json.Unmarshal([]byte(strings.TrimPrefix(key, "k:")), &keys))
	items, _ := value.([]any)
	for _, item := range items {
		matches := true
		for name, want := range keys {
			matches = matches && fmt.Sprint(item.(map[string]any)[name]) == fmt.Sprint(want)
		}
		if matches {
			return item
		}
	}
	return nil
}

func TestGitOpsToolsNeverPruneTheCRD(t *testing.T) {
	annotations := named(t, template(t, builtIn), "CustomResourceDefinition/"+authz.CRDName).GetAnnotations()
	want := map[string]string{
		"helm.sh/resource-policy":           "keep",
		"argocd.argoproj.io/sync-options":   "Prune=false,Delete=false",
		"kustomize.toolkit.fluxcd.io/prune": "disabled",
	}
	if !maps.Equal(annotations, want) {
		t.Errorf("the CRD has the annotations %v, want %v", annotations, want)
	}
}

// AKS adds its own namespaceSelector to other webhooks, which then conflicts with server-side apply.
func TestWebhookIsExemptFromTheAdmissionsEnforcerOfAKS(t *testing.T) {
	webhook := named(t, template(t, builtIn+",injection.method=webhook"), "MutatingWebhookConfiguration/fingerpost-inject")
	if got := webhook.GetAnnotations(); got["admissions.enforcer/disabled"] != "true" {
		t.Errorf("the webhook has the annotations %v", got)
	}
}
