//go:build integration

package injection_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// restrictedPod returns a pod that Pod Security admits at all levels.
func restrictedPod(labels map[string]string) *corev1.Pod {
	return &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Name: "web", Labels: labels},
		Spec: corev1.PodSpec{
			ServiceAccountName: "default", // normally set by an admission plugin
			SecurityContext:    &corev1.PodSecurityContext{RunAsNonRoot: new(true), SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault}},
			Containers: []corev1.Container{{Name: "app", Image: "app", SecurityContext: &corev1.SecurityContext{
				AllowPrivilegeEscalation: new(false), Capabilities: &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
			}}},
		},
	}
}

func TestNamespaceDecidesForPodsWithoutLabel(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkNamespaces(t, s, install(t, s))
}

// checkNamespaces relabels the namespace for each case and compares admission with fingerpost inject.
func checkNamespaces(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	const enforce = "pod-security.kubernetes.io/enforce"
	withMode := func(mode string) map[string]string { return map[string]string{injection.Label: mode} }
	connects := func(how string) map[string]string { return map[string]string{injection.ConnectionAnnotation: how} }
	createRuntimeClasses(t, s, "gvisor", "katalog")
	runtime := func(class string, annotations map[string]string) func(*corev1.Pod) {
		return func(p *corev1.Pod) { p.Spec.RuntimeClassName, p.Annotations = &class, annotations }
	}
	ambient := map[string]string{injection.Label: injection.Envoy, "istio.io/dataplane-mode": "ambient"}
	for _, c := range []struct {
		name                string
		labels, annotations map[string]string // of the namespace
		pod                 map[string]string // labels
		change              func(*corev1.Pod)
		mode                string
		tls                 bool
	}{
		{name: "no label", mode: ""},
		{name: "envoy", labels: withMode(injection.Envoy), mode: injection.Envoy},
		{name: "grpc", labels: withMode(injection.GRPC), mode: injection.GRPC},
		{name: "unknown", labels: withMode("enovy"), mode: ""},
		{name: "the pod says false", labels: withMode(injection.Envoy), pod: withMode(injection.Never), mode: ""},
		{name: "the pod says grpc", labels: withMode(injection.Envoy), pod: withMode(injection.GRPC), mode: injection.GRPC},
		{name: "the pod says envoy", labels: withMode(injection.Never), pod: withMode(injection.Envoy), mode: injection.Envoy},
		// A hostNetwork DaemonSet must keep working when its namespace is labeled.
		{name: "a pod that takes no sidecar", labels: withMode(injection.Envoy), change: func(p *corev1.Pod) { p.Spec.HostNetwork = true }, mode: ""},
		{name: "of another mesh", labels: map[string]string{injection.Label: injection.Envoy, "istio-injection": "enabled"}, mode: ""},
		{name: "ambient", labels: ambient, mode: ""},
		{name: "ambient, grpc", labels: ambient, pod: withMode(injection.GRPC), mode: injection.GRPC},
		{name: "sandboxed", labels: withMode(injection.Envoy), change: runtime("gvisor", nil), mode: ""},
		{name: "sandboxed, over TLS", labels: withMode(injection.Envoy), change: runtime("gvisor", connects(injection.TLS)), mode: injection.Envoy, tls: true},
		{name: "sandboxed, with access to the socket", labels: withMode(injection.Envoy), change: runtime("gvisor", connects(injection.Socket)), mode: injection.Envoy},
		{name: "another runtime", labels: withMode(injection.Envoy), change: runtime("katalog", nil), mode: injection.Envoy},
		{name: "restricted, envoy", labels: map[string]string{injection.Label: injection.Envoy, enforce: "restricted"}, mode: injection.Envoy, tls: true},
		{name: "restricted, grpc", labels: map[string]string{enforce: "restricted"}, pod: withMode(injection.GRPC), mode: injection.GRPC, tls: true},
		{name: "baseline", labels: map[string]string{enforce: "baseline"}, pod: withMode(injection.Envoy), mode: injection.Envoy, tls: true},
		{name: "by the annotation of the namespace", labels: withMode(injection.Envoy), annotations: connects(injection.TLS), mode: injection.Envoy, tls: true},
		{name: "by the annotation of the pod", labels: withMode(injection.GRPC), change: func(p *corev1.Pod) { p.Annotations = connects(injection.TLS) }, mode: injection.GRPC, tls: true},
		{
			name: "the pod wants the socket", labels: withMode(injection.Envoy), annotations: connects(injection.TLS),
			change: func(p *corev1.Pod) { p.Annotations = connects(injection.Socket) }, mode: injection.Envoy,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			var namespace *corev1.Namespace
			update(t, s, ns, func(n *corev1.Namespace) {
				n.Labels, n.Annotations = maps.Clone(c.labels), c.annotations
				if n.Labels == nil {
					n.Labels = map[string]string{}
				}
				n.Labels[corev1.LabelMetadataName] = ns
				namespace = n
			})
			before := restrictedPod(c.pod)
			if c.change != nil {
				c.change(before)
			}
			after := injectWith(t, before, namespace)
			// The API server reads the namespace from a watch cache, which can lag.
			rig.Eventually(t, time.Minute, func() error {
				got, err := dryRun(s, ns, before)
				if err != nil {
					return err
				}
				if err := hasMode(got, c.mode, c.tls); err != nil {
					return err
				}
				want := before
				if c.mode != "" {
					want = after
				}
				if want, err = dryRun(s, ns, want); err != nil {
					return err
				}
				if a, b := bare(got), bare(want); a != b {
					return fmt.Errorf("admission produced\n%s\ninject produced\n%s", a, b)
				}
				return nil
			})
		})
	}
	t.Run("strict mode fails closed", func(t *testing.T) {
		var namespace *corev1.Namespace
		update(t, s, ns, func(n *corev1.Namespace) {
			n.Labels[injection.Label], n.Labels["fingerpost.dev/tls"], n.Annotations = injection.Envoy, "strict", nil
			namespace = n
		})
		for want, change := range map[string]func(*corev1.Pod){
			"strict mode cannot be enforced": runtime("gvisor", nil),
			"must not exceed":                func(p *corev1.Pod) { p.Annotations = sidecarAnnotations("cpu-request=2 cpu-limit=1") },
		} {
			p := restrictedPod(nil)
			change(p)
			_, _, err := injection.Manifests(manifestsOf(t, p, namespace), injection.Options{})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("inject returned %v, want %q", err, want)
			}
			rig.Eventually(t, time.Minute, func() error {
				if _, err := dryRun(s, ns, p); err == nil || !strings.Contains(err.Error(), want) {
					return fmt.Errorf("admission returned %v, want %q", err, want)
				}
				return nil
			})
		}
	})
}

// injectWith returns the pod that fingerpost inject produces when the input includes the namespace.
func injectWith(t *testing.T, p *corev1.Pod, ns *corev1.Namespace) *corev1.Pod {
	t.Helper()
	out, _, err := injection.Manifests(manifestsOf(t, p, ns), injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	injected := injectedPod(t, out)
	return &injected
}

// manifestsOf returns the pod and its namespace as YAML.
func manifestsOf(t *testing.T, p *corev1.Pod, ns *corev1.Namespace) []byte {
	t.Helper()
	p, ns = p.DeepCopy(), ns.DeepCopy()
	p.Namespace, ns.TypeMeta = ns.Name, metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"}
	a, err1 := yaml.Marshal(p)
	b, err2 := yaml.Marshal(ns)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	return slices.Concat(a, []byte("---\n"), b)
}

func hasMode(p *corev1.Pod, mode string, tls bool) error {
	got := ""
	for _, c := range p.Spec.InitContainers {
		if c.Name == injection.Container {
			got = injection.Envoy
		}
	}
	for _, v := range p.Spec.Containers[0].Env {
		if v.Name == "GRPC_XDS_BOOTSTRAP_CONFIG" {
			got = injection.GRPC
		}
	}
	if got != mode {
		return fmt.Errorf("the pod has mode %q, want %q", got, mode)
	}
	for _, v := range p.Spec.Volumes {
		if v.Name == injection.Volume && (v.Projected != nil) != tls {
			return fmt.Errorf("the volume is %+v, want one for TLS: %t", v, tls)
		}
	}
	return nil
}
