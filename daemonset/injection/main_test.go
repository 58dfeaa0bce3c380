package injection_test

import (
	"encoding/json"
	"testing"

	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(rig.Main{M: m}) }

// podOf returns the object as a pod, or the pod that its controller would create.
func podOf(t *testing.T, object map[string]any) *corev1.Pod {
	t.Helper()
	var template any = object
	switch object["kind"] {
	case "Pod":
	case "CronJob":
		template, _, _ = unstructured.NestedMap(object, "spec", "jobTemplate", "spec", "template")
	case "PodTemplate":
		template = object["template"]
	default:
		template, _, _ = unstructured.NestedMap(object, "spec", "template")
	}
	var p corev1.PodTemplateSpec
	text, err := json.Marshal(template)
	if err == nil {
		err = json.Unmarshal(text, &p)
	}
	if err != nil {
		t.Fatal(err)
	}
	if len(p.Spec.Containers) == 0 {
		return nil
	}
	p.Name, p.Namespace = object["metadata"].(map[string]any)["name"].(string), ""
	if _, ok := p.Labels[injection.Label]; !ok {
		if p.Labels == nil {
			p.Labels = map[string]string{}
		}
		p.Labels[injection.Label] = injection.Envoy
	}
	return &corev1.Pod{ObjectMeta: p.ObjectMeta, Spec: p.Spec}
}
