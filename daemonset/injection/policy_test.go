//go:build integration

package injection_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/util/retry"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// install creates the policies of daemonset/components/injection for one namespace, and returns when they are active.
func install(t *testing.T, s *harness.APIServer) string {
	t.Helper()
	ns := create(t, s, func(string) bool { return true })
	rig.Eventually(t, time.Minute, func() error {
		_, err := dryRun(s, ns, pod("unknown", nil))
		if err == nil {
			return context.DeadlineExceeded
		}
		if !strings.Contains(err.Error(), "must be one of") {
			return err
		}
		_, err = dryRun(s, ns, pod(injection.Envoy, nil))
		return err
	})
	return ns
}

// create creates the policies whose kinds the server supports.
func create(t *testing.T, s *harness.APIServer, has func(kind string) bool) string {
	t.Helper()
	text, err := injection.Policies(injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return createFrom(t, s, text, has)
}

// createFrom creates policies and bindings for a new namespace, and returns its name.
func createFrom(t *testing.T, s *harness.APIServer, text []byte, has func(kind string) bool) string {
	t.Helper()
	ns, client := s.Namespace(t), s.Dynamic(t)
	for document := range bytes.SplitSeq(text, []byte("\n---\n")) {
		var o unstructured.Unstructured
		if err := yaml.Unmarshal(document, &o.Object); err != nil {
			t.Fatal(err)
		}
		if !has(o.GetKind()) {
			continue
		}
		o.SetName(o.GetName() + "-" + ns)
		set := func(value any, path ...string) {
			if err := unstructured.SetNestedField(o.Object, value, path...); err != nil {
				t.Fatal(err)
			}
		}
		if name, ok, _ := unstructured.NestedString(o.Object, "spec", "policyName"); ok {
			set(name+"-"+ns, "spec", "policyName")
		} else {
			set(map[string]any{"matchLabels": map[string]any{corev1.LabelMetadataName: ns}}, "spec", "matchConstraints", "namespaceSelector")
		}
		if name, ok, _ := unstructured.NestedString(o.Object, "spec", "paramRef", "name"); ok {
			set(name+"-"+ns, "spec", "paramRef", "name")
		}
		resource, _ := meta.UnsafeGuessKindToResource(o.GroupVersionKind())
		if _, err := client.Resource(resource).Create(t.Context(), &o, metav1.CreateOptions{FieldValidation: metav1.FieldValidationStrict}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := client.Resource(resource).Delete(context.Background(), o.GetName(), metav1.DeleteOptions{}); err != nil {
				t.Errorf("%s: %v", o.GetKind(), err)
			}
		})
	}
	return ns
}

func dryRun(s *harness.APIServer, namespace string, pod *corev1.Pod) (*corev1.Pod, error) {
	return s.Client.CoreV1().Pods(namespace).Create(context.Background(), pod, metav1.CreateOptions{
		DryRun: []string{metav1.DryRunAll}, FieldValidation: metav1.FieldValidationStrict,
	})
}

// pod returns a labeled pod with one container. change, if not nil, modifies it.
func pod(label string, change func(*corev1.Pod)) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Labels: map[string]string{injection.Label: label}, Annotations: map[string]string{}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Image: "app"}}},
	}
	if change != nil {
		change(p)
	}
	return p
}

// bare returns a pod as YAML, without timestamps and other server-generated metadata.
func bare(p *corev1.Pod) string {
	p = p.DeepCopy()
	p.ObjectMeta = metav1.ObjectMeta{Name: p.Name, Labels: p.Labels, Annotations: p.Annotations}
	text, err := yaml.Marshal(p)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// TestPolicyMakesThePodThatInjectMakes compares the pod that the policies inject with the stored pod of a manifest that
// Manifests injected. All fields must be equal.
func TestPolicyMakesThePodThatInjectMakes(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkPods(t, s, install(t, s))
}

// checkPods compares the pods that admission injects in the namespace under with the output of fingerpost inject.
func checkPods(t *testing.T, s *harness.APIServer, under string) {
	t.Helper()
	plain := s.Namespace(t)
	compared := 0
	for name, in := range files(t, "inject/*.[yj]*") {
		for _, object := range objects(t, in) {
			before := podOf(t, object)
			if before == nil {
				continue
			}
			t.Run(filepath.Base(name)+"/"+before.Name, func(t *testing.T) {
				before.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}
				text, err := yaml.Marshal(before)
				if err != nil {
					t.Fatal(err)
				}
				out, _, err := injection.Manifests(text, injection.Options{})
				if err != nil {
					t.Fatal(err)
				}
				after := injectedPod(t, out)
				byPolicy, err := dryRun(s, under, before)
				if err != nil {
					t.Fatal(err)
				}
				byInject, err := dryRun(s, plain, &after)
				if err != nil {
					t.Fatal(err)
				}
				if a, b := bare(byPolicy), bare(byInject); a != b {
					t.Errorf("admission produced\n%s\ninject produced\n%s", a, b)
				}
				injected := slices.ContainsFunc(byPolicy.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == injection.Volume })
				if injected == (before.Labels[injection.Label] == injection.Never) {
					t.Errorf("injected: %v, label %q", injected, before.Labels[injection.Label])
				}
				// An injected pod is accepted.
				again, err := dryRun(s, under, &after)
				if err != nil || bare(again) != bare(byInject) {
					t.Errorf("of a pod that is injected the API server makes another: %v", err)
				}
			})
			compared++
		}
	}
	if compared < 15 {
		t.Errorf("only %d pods were compared", compared)
	}
}

func TestPolicyAndInjectReturnTheSameErrors(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkRefusals(t, s, install(t, s))
}

// createRuntimeClasses creates the classes unless they exist, and waits until pods can use them.
func createRuntimeClasses(t *testing.T, s *harness.APIServer, names ...string) {
	t.Helper()
	for _, name := range names {
		class := &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Handler: name}
		if _, err := s.Client.NodeV1().RuntimeClasses().Create(t.Context(), class, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
			t.Fatal(err)
		}
		rig.Eventually(t, time.Minute, func() error {
			_, err := dryRun(s, metav1.NamespaceDefault, pod(injection.Never, func(p *corev1.Pod) { p.Spec.RuntimeClassName = &name }))
			return err
		})
	}
}

func checkRefusals(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	createRuntimeClasses(t, s, "gvisor", "kata-qemu")
	compared := 0
	for name, in := range files(t, "refuse/*.yaml") {
		_, _, err := injection.Manifests(in, injection.Options{})
		if err == nil {
			t.Errorf("%s: not refused", name)
			continue
		}
		// Manifests that fail to parse, or fail because of their namespace, have no pod to create.
		_, words, ok := strings.Cut(err.Error(), "Pod shop/p: ")
		if !ok || !strings.Contains(string(in), injection.Label) {
			continue
		}
		compared++
		pod := podOf(t, objects(t, in)[0])
		if _, err := dryRun(s, ns, pod); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("%s: the API server returned\n%v\ninject returned\n%s", name, err, words)
		}
	}
	if compared < 20 {
		t.Errorf("only %d refusals were compared", compared)
	}
}

func TestPolicyRefusesWhereTheNamespaceIsOfAnotherMesh(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkMeshNamespaces(t, s, install(t, s))
}

func checkMeshNamespaces(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	for _, c := range []struct {
		labels, annotations map[string]string
		words               string
		out                 func(*corev1.Pod)
	}{
		{map[string]string{"istio-injection": "enabled"}, nil, "Istio injects the pods of this namespace",
			func(p *corev1.Pod) { p.Labels["sidecar.istio.io/inject"] = "false" }},
		{map[string]string{"istio.io/dataplane-mode": "ambient"}, nil, "the namespace is in Istio ambient mode",
			func(p *corev1.Pod) { p.Labels["istio.io/dataplane-mode"] = "none" }},
		{nil, map[string]string{"linkerd.io/inject": "enabled"}, "Linkerd injects the pods of this namespace",
			func(p *corev1.Pod) { p.Annotations["linkerd.io/inject"] = "disabled" }},
		{map[string]string{"kuma.io/sidecar-injection": "true"}, nil, "Kuma injects the pods of this namespace",
			func(p *corev1.Pod) { p.Labels["kuma.io/sidecar-injection"] = "disabled" }},
	} {
		update(t, s, ns, func(n *corev1.Namespace) {
			n.Labels, n.Annotations = maps.Clone(c.labels), c.annotations
			if n.Labels == nil {
				n.Labels = map[string]string{}
			}
			n.Labels[corev1.LabelMetadataName] = ns
		})
		// The policies read the namespace from a watch cache, which can lag.
		rig.Eventually(t, time.Minute, func() error {
			if _, err := dryRun(s, ns, pod(injection.Envoy, nil)); err == nil || !strings.Contains(err.Error(), c.words) {
				return fmt.Errorf("%v, want %q", err, c.words)
			}
			return nil
		})
		if _, err := dryRun(s, ns, pod(injection.Envoy, c.out)); err != nil {
			t.Errorf("a pod that is out: %v", err)
		}
		if _, err := dryRun(s, ns, pod(injection.Never, nil)); err != nil {
			t.Errorf("a pod that asks for nothing: %v", err)
		}
		// inject gives the same message if it knows the namespace.
		n, err := s.Client.CoreV1().Namespaces().Get(t.Context(), ns, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		n.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"}
		p := pod(injection.Envoy, func(p *corev1.Pod) { p.Namespace = ns })
		p.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}
		a, _ := yaml.Marshal(p)
		b, _ := yaml.Marshal(n)
		if _, _, err := injection.Manifests(slices.Concat(a, []byte("---\n"), b), injection.Options{}); err == nil || !strings.Contains(err.Error(), c.words) {
			t.Errorf("inject returned %v, want %q", err, c.words)
		}
	}
}

func update(t *testing.T, s *harness.APIServer, name string, change func(*corev1.Namespace)) {
	t.Helper()
	err := retry.RetryOnConflict(retry.DefaultRetry, func() error {
		n, err := s.Client.CoreV1().Namespaces().Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		change(n)
		_, err = s.Client.CoreV1().Namespaces().Update(t.Context(), n, metav1.UpdateOptions{})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestLabeledPodThatWasNotInjectedIsDenied(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := install(t, s)
	api, name := s.Client.AdmissionregistrationV1(), injection.PolicyName+"-"+ns
	binding, err := api.MutatingAdmissionPolicyBindings().Get(t.Context(), name, metav1.GetOptions{})
	if err == nil {
		err = api.MutatingAdmissionPolicyBindings().Delete(t.Context(), name, metav1.DeleteOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, mode := range []string{injection.Envoy, injection.GRPC} {
		rig.Eventually(t, time.Minute, func() error {
			if _, err := dryRun(s, ns, pod(mode, nil)); err == nil || !strings.Contains(err.Error(), "is missing or not active yet") {
				return fmt.Errorf("mode %s: %v", mode, err)
			}
			return nil
		})
	}
	binding.ResourceVersion, binding.UID = "", ""
	if _, err := api.MutatingAdmissionPolicyBindings().Create(t.Context(), binding, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

func TestMirrorPodsAreLeftAlone(t *testing.T) {
	s := harness.SharedAPIServer(t)
	p, err := dryRun(s, install(t, s), pod(injection.Envoy, func(p *corev1.Pod) {
		p.Annotations["kubernetes.io/config.mirror"] = "x"
		p.Spec.NodeName, p.Spec.HostNetwork = "n1", true
	}))
	if err != nil || len(p.Spec.InitContainers) != 0 {
		t.Errorf("%v", err)
	}
}

// TestAPIServerAcceptsWhatInjectPrints creates injected manifests of all kinds with strict validation, like
// kubectl apply --dry-run=server.
func TestAPIServerAcceptsWhatInjectPrints(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	client, err := dynamic.NewForConfig(s.Config)
	if err != nil {
		t.Fatal(err)
	}
	kinds := map[string]bool{}
	for name, text := range files(t, "injected/*.[yj]*") {
		for _, object := range objects(t, text) {
			u := unstructured.Unstructured{Object: object}
			switch u.GroupVersionKind().Group {
			case "", "apps", "batch":
			default:
				continue
			}
			if u.GetKind() == "" { // an item of a DeploymentList
				u.SetAPIVersion("apps/v1")
				u.SetKind("Deployment")
			}
			if u.GetKind() == "Namespace" || u.GetKind() == "Deployment" && u.GetName() == "patch" {
				continue
			}
			u.SetNamespace(ns)
			kinds[u.GetKind()] = true
			resource, _ := meta.UnsafeGuessKindToResource(u.GroupVersionKind())
			_, err := client.Resource(resource).Namespace(ns).Create(t.Context(), &u, metav1.CreateOptions{
				DryRun: []string{metav1.DryRunAll}, FieldValidation: metav1.FieldValidationStrict,
			})
			if err != nil {
				t.Errorf("%s: %s %s: %v", name, u.GetKind(), u.GetName(), err)
			}
		}
	}
	for _, kind := range []string{"Pod", "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job", "CronJob", "PodTemplate"} {
		if !kinds[kind] {
			t.Errorf("no %s", kind)
		}
	}
}

// TestPolicyTakesLargePods checks that the policies stay within the API server's CEL cost limit, above which it denies
// the pod.
func TestPolicyTakesLargePods(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := install(t, s)
	for _, mode := range []string{injection.Envoy, injection.GRPC} {
		large := pod(mode, func(p *corev1.Pod) {
			p.Spec.Containers, p.Spec.ServiceAccountName = nil, "default"
			if mode == injection.Envoy {
				p.Labels[mtls.Label] = mtls.Strict
			}
			for i := range 40 {
				c := corev1.Container{Name: fmt.Sprintf("app-%d", i), Image: "app"}
				for j := range 100 {
					c.Env = append(c.Env, corev1.EnvVar{Name: fmt.Sprintf("VARIABLE_%d", j), Value: strings.Repeat("x", 50)})
				}
				for j := range 20 {
					c.Ports = append(c.Ports, corev1.ContainerPort{ContainerPort: int32(1000 + 20*i + j)})
					volume := fmt.Sprintf("v-%d", j)
					c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: volume, MountPath: "/" + volume})
					if i == 0 {
						p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: volume})
					}
				}
				p.Spec.Containers = append(p.Spec.Containers, c)
			}
		})
		made, err := dryRun(s, ns, large)
		if err != nil {
			t.Fatalf("mode %s: %.500s", mode, err.Error())
		}
		if !injection.Injected(made) {
			t.Errorf("mode %s: not injected", mode)
		}
		// A validating policy that exceeded the limit would deny nothing.
		large.Spec.Containers[39].Ports[19].ContainerPort = mtls.Port
		if _, err := dryRun(s, ns, large); (err != nil) != (mode == injection.Envoy) {
			t.Errorf("mode %s with the port for TLS: %v", mode, err)
		}
	}
}
