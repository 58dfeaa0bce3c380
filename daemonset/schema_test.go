//go:build integration

package daemonset_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	openapi "github.com/google/gnostic-models/openapiv2"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/restmapper"
	"k8s.io/kube-openapi/pkg/util/proto"
	"k8s.io/kube-openapi/pkg/util/proto/validation"

	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// versions are the supported versions of Kubernetes.
var versions = []string{"1.34", "1.35", "1.36", "1.37"}

// everyPlatform calls f with the objects of the chart for each platform, with and without the controller.
func everyPlatform(t *testing.T, version string, f func(name string, objects []*unstructured.Unstructured)) {
	t.Helper()
	for _, platform := range append(platforms, "") {
		for _, more := range []string{"", ",controller.enabled=true,startupTaint.enabled=true"} {
			values := "image.repository=registry.example/fingerpost,image.tag=t,platform=" + platform + more
			out, err := templateText(t, values, "--kube-version", version, "--no-hooks=false")
			if err != nil {
				t.Fatal(err)
			}
			f(fmt.Sprintf("Kubernetes %s, %s", version, values), parse(t, []byte(out)))
		}
	}
}

// schemas returns the schemas of one version by "group/version/kind".
func schemas(t *testing.T, version string) map[string]proto.Schema {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(harness.Tool(t, tools.OpenAPI), version+".json"))
	if err != nil {
		t.Fatal(err)
	}
	document, err := openapi.ParseDocument(text)
	if err != nil {
		t.Fatal(err)
	}
	models, err := proto.NewOpenAPIData(document)
	if err != nil {
		t.Fatal(err)
	}
	var definitions struct {
		Definitions map[string]struct {
			Kinds []struct{ Group, Version, Kind string } `json:"x-kubernetes-group-version-kind"`
		}
	}
	if err := json.Unmarshal(text, &definitions); err != nil {
		t.Fatal(err)
	}
	all := map[string]proto.Schema{}
	for name, d := range definitions.Definitions {
		for _, k := range d.Kinds {
			all[strings.TrimPrefix(k.Group+"/"+k.Version, "/")+"/"+k.Kind] = models.LookupModel(name)
		}
	}
	return all
}

func TestEveryPlatformIsValidForEverySupportedKubernetes(t *testing.T) {
	for _, version := range versions {
		known := schemas(t, version)
		everyPlatform(t, version, func(name string, objects []*unstructured.Unstructured) {
			for _, o := range objects {
				schema := known[o.GetAPIVersion()+"/"+o.GetKind()]
				if schema == nil {
					t.Errorf("%s: there is no %s %s", name, o.GetAPIVersion(), o.GetKind())
					continue
				}
				for _, err := range validation.ValidateModel(o.Object, schema, o.GetKind()+" "+o.GetName()) {
					t.Errorf("%s: %v", name, err)
				}
			}
		})
	}
}

func TestSchemaRefusesAnUnknownField(t *testing.T) {
	schema := schemas(t, "1.34")["apps/v1/DaemonSet"]
	o := map[string]any{"apiVersion": "apps/v1", "kind": "DaemonSet", "spec": map[string]any{"maxSurge": 1}}
	if errs := validation.ValidateModel(o, schema, "DaemonSet"); len(errs) == 0 || !strings.Contains(fmt.Sprint(errs), "maxSurge") {
		t.Errorf("an unknown field gave %v", errs)
	}
}

func TestAPIServerAcceptsEveryPlatform(t *testing.T) {
	s := withBase(t)
	// The controller has a RoleBinding there.
	_, err := s.Client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "kube-system"}}, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		t.Fatal(err)
	}
	groups, err := restmapper.GetAPIGroupResources(s.Client.Discovery())
	if err != nil {
		t.Fatal(err)
	}
	mapper := restmapper.NewDiscoveryRESTMapper(groups)
	client := s.Dynamic(t)
	everyPlatform(t, "1.37", func(name string, objects []*unstructured.Unstructured) {
		for _, o := range objects {
			gvk := o.GroupVersionKind()
			m, err := mapper.RESTMapping(gvk.GroupKind(), gvk.Version)
			if err != nil {
				t.Fatal(err)
			}
			at := dynamic.ResourceInterface(client.Resource(m.Resource))
			if ns := o.GetNamespace(); ns != "" {
				at = client.Resource(m.Resource).Namespace(ns)
			}
			text, err := json.Marshal(o)
			if err != nil {
				t.Fatal(err)
			}
			force := true
			if _, err := at.Patch(t.Context(), o.GetName(), types.ApplyPatchType, text, metav1.PatchOptions{
				DryRun: []string{metav1.DryRunAll}, FieldValidation: metav1.FieldValidationStrict, FieldManager: "test", Force: &force,
			}); err != nil {
				t.Errorf("%s: %s %s: %v", name, o.GetKind(), o.GetName(), err)
			}
		}
	})
}
