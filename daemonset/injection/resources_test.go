//go:build integration

package injection_test

import (
	"fmt"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// sidecarAnnotations expands "cpu-limit=1 memory-limit=1Gi" to annotations.
func sidecarAnnotations(text string) map[string]string {
	annotations := map[string]string{}
	for field := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(field, "=")
		annotations["fingerpost.dev/sidecar-"+key] = value
	}
	return annotations
}

// sidecarAmounts returns the sidecar's resources as "cpu REQUEST/LIMIT memory REQUEST/LIMIT".
func sidecarAmounts(p *corev1.Pod) string {
	if len(p.Spec.InitContainers) == 0 || p.Spec.InitContainers[0].Name != injection.Container {
		return "no sidecar"
	}
	text := func(list corev1.ResourceList, name corev1.ResourceName) string {
		if q, ok := list[name]; ok {
			return q.String()
		}
		return "-"
	}
	r := p.Spec.InitContainers[0].Resources
	return fmt.Sprintf("cpu %s/%s memory %s/%s", text(r.Requests, "cpu"), text(r.Limits, "cpu"), text(r.Requests, "memory"), text(r.Limits, "memory"))
}

func fromYAML[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := yaml.UnmarshalStrict([]byte(text), &v); err != nil {
		t.Fatal(err)
	}
	return v
}

func TestSidecarResourcesFitThePod(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkResources(t, s, install(t, s))
}

func checkResources(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	const full = "{requests: {cpu: 100m, memory: 1Gi}}"
	for _, c := range []struct {
		name, namespace, pod string // annotations
		podLevel, container  string // resources
		want                 string
	}{
		{name: "defaults", want: "cpu 100m/- memory 64Mi/-"},
		{name: "namespace", namespace: "cpu-request=50m cpu-limit=1 memory-limit=256Mi", want: "cpu 50m/1 memory 64Mi/256Mi"},
		{name: "pod overrides namespace", namespace: "cpu-request=50m cpu-limit=1", pod: "cpu-limit=2", want: "cpu 50m/2 memory 64Mi/-"},
		{name: "limit below the default request", pod: "cpu-limit=5m memory-limit=50Mi", want: "cpu 5m/5m memory 50Mi/50Mi"},
		{name: "inherited limit below the default request", namespace: "cpu-limit=50m", want: "cpu 50m/50m memory 64Mi/-"},
		{name: "request above the inherited limit", namespace: "memory-limit=128Mi", pod: "memory-request=1Gi", want: "cpu 100m/- memory 1Gi/1Gi"},
		{name: "equal in other units", pod: "cpu-request=0.3 cpu-limit=300m", want: "cpu 300m/300m memory 64Mi/-"},
		{name: "invalid on the namespace", namespace: "cpu-request=much cpu-limit=-1 memory-request=2Gi memory-limit=1Gi", want: "cpu 100m/- memory 1Gi/1Gi"},
		{name: "wrong units", namespace: "cpu-limit=1Gi memory-limit=512m", pod: "memory-request=128m", want: "cpu 100m/- memory 64Mi/-"},
		{name: "pod-level requests", namespace: "cpu-limit=1", podLevel: full, container: full, want: "cpu -/- memory -/-"},
		{name: "pod-level limits", podLevel: "{limits: {memory: 2Gi}}", container: full, want: "cpu -/- memory -/-"},
		{name: "pod-level with room", pod: "cpu-request=10m", podLevel: "{requests: {cpu: 110m}}", container: full, want: "cpu 10m/- memory -/-"},
		{name: "empty pod-level", podLevel: "{}", want: "cpu 100m/- memory 64Mi/-"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var namespace *corev1.Namespace
			update(t, s, ns, func(n *corev1.Namespace) { n.Annotations, namespace = sidecarAnnotations(c.namespace), n })
			p := restrictedPod(map[string]string{injection.Label: injection.Envoy})
			p.Annotations = sidecarAnnotations(c.pod)
			p.Spec.Resources = fromYAML[*corev1.ResourceRequirements](t, c.podLevel)
			p.Spec.Containers[0].Resources = fromYAML[corev1.ResourceRequirements](t, c.container)
			if got := sidecarAmounts(injectWith(t, p, namespace)); got != c.want {
				t.Errorf("inject: got %s, want %s", got, c.want)
			}
			// The API server reads the namespace from a watch cache, which can lag.
			rig.Eventually(t, time.Minute, func() error {
				admitted, err := dryRun(s, ns, p)
				if err == nil && sidecarAmounts(admitted) != c.want {
					err = fmt.Errorf("admission: got %s, want %s", sidecarAmounts(admitted), c.want)
				}
				return err
			})
		})
	}
}

func TestOptionsSetTheDefaultResources(t *testing.T) {
	o := injection.Options{Resources: injection.Resources{CPURequest: "200m", CPULimit: "1", MemoryLimit: "50Mi"}}
	const want = "cpu 200m/2 memory 50Mi/50Mi"
	p := restrictedPod(map[string]string{injection.Label: injection.Envoy})
	p.Annotations = sidecarAnnotations("cpu-limit=2")
	out, _, err := injection.Manifests(manifestsOf(t, p, &corev1.Namespace{}), o)
	if err != nil {
		t.Fatal(err)
	}
	if got := sidecarAmounts(new(injectedPod(t, out))); got != want {
		t.Errorf("inject: got %s, want %s", got, want)
	}
	policies, err := injection.Policies(o)
	if err != nil {
		t.Fatal(err)
	}
	s := harness.SharedAPIServer(t)
	ns := createFrom(t, s, policies, func(string) bool { return true })
	rig.Eventually(t, time.Minute, func() error {
		admitted, err := dryRun(s, ns, p)
		if err == nil && sidecarAmounts(admitted) != want {
			err = fmt.Errorf("admission: got %s, want %s", sidecarAmounts(admitted), want)
		}
		return err
	})
}

// chartObjects renders the chart, and returns the objects of its injection templates.
func chartObjects(t *testing.T, version, values string) []map[string]any {
	t.Helper()
	out, err := exec.Command(harness.Tool(t, "helm"), "template", "fingerpost", "../chart",
		"--kube-version", version, "--set", "platform=kind,"+values).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return slices.DeleteFunc(objects(t, out), func(o map[string]any) bool { return !strings.HasPrefix(nameOf(o), injection.PolicyName) })
}

func nameOf(object map[string]any) string {
	return object["metadata"].(map[string]any)["name"].(string)
}

func TestChartValuesSetTheDefaultResources(t *testing.T) {
	for values, resources := range map[string]injection.Resources{
		"injection.resources=null": {},
		"injection.resources.requests.cpu=0,injection.resources.limits.cpu=2":             {CPURequest: "0", CPULimit: "2"},
		"injection.resources.requests.memory=100Mi,injection.resources.limits.memory=1Gi": {MemoryRequest: "100Mi", MemoryLimit: "1Gi"},
	} {
		text, err := injection.Policies(injection.Options{Resources: resources})
		if err != nil {
			t.Fatal(err)
		}
		withPolicy := chartObjects(t, "1.37", values)
		withWebhook := chartObjects(t, "1.35", values+",controller.enabled=true")
		for _, want := range objects(t, text) {
			isWanted := func(o map[string]any) bool { return reflect.DeepEqual(o, want) }
			if !slices.ContainsFunc(withPolicy, isWanted) {
				t.Errorf("%s: %s %s differs", values, want["kind"], nameOf(want))
			}
			if nameOf(want) == "fingerpost-inject-quotas" && !slices.ContainsFunc(withWebhook, isWanted) {
				t.Errorf("%s, with the webhook: %s %s differs", values, want["kind"], nameOf(want))
			}
		}
	}
}
