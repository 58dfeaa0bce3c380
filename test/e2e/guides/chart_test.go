//go:build integration

package guides_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/util/csaupgrade"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const injectLabel = "fingerpost.dev/inject"

// The chart's admission policies would reject the other tests' pods, so these tests have their own API server.
func TestGuidesWithTheChart(t *testing.T) {
	api := harness.StartAPIServer(t)
	installLikeFlux(readGuide(t, api, "integrations#GitOps", "shop"))
	for _, c := range []struct {
		name, page string
		test       func(*guide)
	}{
		{"Flux keeps only the labels in Git", "integrations#GitOps", testFluxLabels},
		{"Argo CD keeps the CA bundle", "integrations#GitOps", testArgoCD},
		{"HPA and sidecar requests", "integrations#Autoscaling", testHPA},
		{"startup taints", "integrations#Autoscaling", testStartupTaints},
		{"the controller's NetworkPolicy", "network-policies", func(g *guide) {
			g.run(g.command("networkPolicy.enabled")+"kubectl -n fingerpost get networkpolicy fingerpost-controller", "")
		}},
		{"the gateway is injected", "integrations#Ingress gateways", func(g *guide) {
			g.apply(g.manifests("ConfigMap", "Deployment")...)
			waitMTLSSidecar(g, field[corev1.PodTemplateSpec](g, "Deployment", "spec.template"))
		}},
		{"the Rollout's pods are injected", canaryGuide, func(g *guide) {
			waitMTLSSidecar(g, field[corev1.PodTemplateSpec](g, "Rollout", "spec.template"))
		}},
	} {
		if !t.Run(c.name, func(t *testing.T) { c.test(readGuide(t, api, c.page, "shop")) }) {
			return // later steps use the objects of earlier ones
		}
	}
}

// installLikeFlux installs the page's HelmRelease with Helm, as helm-controller does.
func installLikeFlux(g *guide) {
	spec := func(path string) string { return field[string](g, "HelmRelease", "spec."+path) }
	g.run(fmt.Sprintf("helm install %s %s -n %s --create-namespace -f -", spec("releaseName"), spec("chart.spec.chart"), spec("targetNamespace")),
		toJSON(g.t, field[any](g, "HelmRelease", "spec.values")))
}

// reconcileLikeFlux imitates kustomize-controller, which takes over the fields of every manager whose name starts with
// kubectl, and then applies the objects on the server.
func reconcileLikeFlux(g *guide, objects []*unstructured.Unstructured) {
	const manager = "kustomize-controller"
	t := g.t
	for _, o := range objects {
		must(t, unstructured.SetNestedField(o.Object, "apps", "metadata", "labels", "kustomize.toolkit.fluxcd.io/name"))
		resource := o.GroupVersionKind().GroupVersion().WithResource(strings.ToLower(o.GetKind()) + "s")
		client := g.api.Dynamic(t).Resource(resource).Namespace(o.GetNamespace())
		if live, err := client.Get(t.Context(), o.GetName(), metav1.GetOptions{}); err == nil {
			managers := sets.New[string]()
			for _, entry := range live.GetManagedFields() {
				if strings.HasPrefix(entry.Manager, "kubectl") {
					managers.Insert(entry.Manager)
				}
			}
			patch, err := csaupgrade.UpgradeManagedFieldsPatch(live, managers, manager)
			if err == nil && patch != nil {
				_, err = client.Patch(t.Context(), o.GetName(), types.JSONPatchType, patch, metav1.PatchOptions{})
			}
			must(t, err)
		}
		_, err := client.Apply(t.Context(), o.GetName(), o, metav1.ApplyOptions{FieldManager: manager, Force: true})
		must(t, err)
	}
}

func testFluxLabels(g *guide) {
	t := g.t
	live := func() (map[string]string, *appsv1.Deployment) {
		namespace, err := g.api.Client.CoreV1().Namespaces().Get(t.Context(), "shop", metav1.GetOptions{})
		must(t, err)
		web, err := g.api.Client.AppsV1().Deployments("shop").Get(t.Context(), "web", metav1.GetOptions{})
		must(t, err)
		return namespace.Labels, web
	}
	withMTLS := func() []*unstructured.Unstructured {
		return []*unstructured.Unstructured{g.manifests("Namespace")[1], g.manifests("Deployment")[0]}
	}
	inGit := withMTLS()
	unstructured.RemoveNestedField(inGit[0].Object, "metadata", "labels", injectLabel) // the page's command adds it
	waitMTLSSidecarIn(g, "default", corev1.PodTemplateSpec{                            // until injection is active
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{injectLabel: "envoy", mtls.Label: mtls.Strict}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Image: "app"}}},
	})

	unlabeled := withMTLS()
	unlabeled[0].SetLabels(nil)
	unstructured.RemoveNestedField(unlabeled[1].Object, "spec", "template", "metadata", "labels", injectLabel)
	reconcileLikeFlux(g, unlabeled)
	g.run("kubectl label namespace shop fingerpost.dev/tls=strict; kubectl -n shop label deployment web fingerpost.dev/inject=envoy", "")
	reconcileLikeFlux(g, unlabeled)
	if labels, web := live(); labels[mtls.Label] != "" || web.Spec.Template.Labels[injectLabel] != "" {
		t.Errorf("kubectl's labels remain, although the page warns that they do not: %v, %v", labels, web.Spec.Template.Labels)
	}

	reconcileLikeFlux(g, inGit)
	_, before := live()
	waitMTLSSidecar(g, before.Spec.Template)
	g.run(g.command("flux-client-side-apply"), "")
	reconcileLikeFlux(g, inGit)
	labels, after := live()
	if labels[mtls.Label] != mtls.Permissive || labels[injectLabel] != "envoy" {
		t.Errorf("after a reconciliation, the namespace has the labels %v", labels)
	}
	if after.ResourceVersion != before.ResourceVersion {
		t.Errorf("a reconciliation changed the Deployment from\n%v\nto\n%v", before, after)
	}
}

func testArgoCD(g *guide) {
	t := g.t
	spec := func(path string) string { return field[string](g, "Application", "spec."+path) }
	render := func() string {
		return g.run(fmt.Sprintf("helm template %s %s -n %s --kube-version 1.37 -f -", spec("source.helm.releaseName"), spec("source.path"), spec("destination.namespace")),
			toJSON(t, field[any](g, "Application", "spec.source.helm.valuesObject")))
	}
	rendered := render()
	if rendered != render() {
		t.Error("two renderings of the chart differ")
	}
	// Like the controller, which does not run.
	const bundle = "Y2E="
	services := g.api.Dynamic(t).Resource(schema.GroupVersionResource{Group: "apiregistration.k8s.io", Version: "v1", Resource: "apiservices"})
	name := strings.TrimSpace(g.run("kubectl get apiservices -l app.kubernetes.io/part-of=fingerpost -o jsonpath={.items[0].metadata.name}", ""))
	_, err := services.Patch(t.Context(), name, types.MergePatchType, []byte(`{"spec":{"caBundle":"`+bundle+`"}}`), metav1.PatchOptions{})
	must(t, err)
	// A dry run leaves the objects to Helm for the later tests.
	applied := g.run("kubectl apply --server-side --force-conflicts --field-manager argocd-controller --dry-run=server -o yaml -f -", rendered)
	for _, want := range []string{"caBundle: " + bundle, "kind: Deployment", "Prune=false", "kustomize.toolkit.fluxcd.io/prune: disabled"} {
		if !strings.Contains(applied, want) {
			t.Errorf("the synced objects lack %q", want)
		}
	}
}

func testHPA(g *guide) {
	t := g.t
	g.apply(g.manifests("HorizontalPodAutoscaler")...)
	g.run(g.command("injection.resources"), "")
	web, err := g.api.Client.AppsV1().Deployments("shop").Get(t.Context(), field[string](g, "HorizontalPodAutoscaler", "spec.scaleTargetRef.name"), metav1.GetOptions{})
	must(t, err)
	measured := field[[]struct{ ContainerResource struct{ Container string } }](g, "HorizontalPodAutoscaler", "spec.metrics")[0].ContainerResource.Container
	rig.Eventually(t, testbed.Timeout, func() error {
		pod := waitMTLSSidecar(g, web.Spec.Template)
		const safeToEvict = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
		if cpu := pod.Spec.InitContainers[0].Resources.Requests.Cpu(); cpu.String() != "250m" || pod.Spec.Containers[0].Name != measured || pod.Annotations[safeToEvict] == "" {
			return fmt.Errorf("the sidecar requests %s, the HPA measures %q, and the pod has the annotations %v", cpu, measured, pod.Annotations)
		}
		return nil
	})
}

func testStartupTaints(g *guide) {
	t := g.t
	g.run(g.command("startupTaint.enabled"), "")
	taints := field[[]corev1.Taint](g, "NodePool", "spec.template.spec.startupTaints")
	for _, command := range []string{"--register-with-taints", "--node-init-taints"} {
		m := regexp.MustCompile(command + `[= ](\S+)=(\w*):(\w+)`).FindStringSubmatch(g.command(command))
		if m == nil {
			t.Fatalf("%s has no taint", command)
		}
		taints = append(taints, corev1.Taint{Key: m[1], Value: m[2], Effect: corev1.TaintEffect(m[3])})
	}
	nodes := g.api.Client.CoreV1().Nodes()
	for _, taint := range slices.Compact(taints) {
		if !strings.HasPrefix(taint.Key, "startup-taint.cluster-autoscaler.kubernetes.io/") {
			t.Errorf("Cluster Autoscaler would treat %s as permanent", taint.Key)
		}
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}, Spec: corev1.NodeSpec{Taints: []corev1.Taint{taint}}}
		_, err := nodes.Create(t.Context(), node, metav1.CreateOptions{})
		must(t, err)
		agent := testbed.NewNode(t).StartAgent(t, "--source", "kube", "--kubeconfig", g.api.Kubeconfig, "--lift-taint")
		rig.Eventually(t, testbed.Timeout, func() error {
			node, err := nodes.Get(t.Context(), "n1", metav1.GetOptions{})
			if err == nil && slices.Contains(node.Spec.Taints, taint) {
				return fmt.Errorf("the node still has the taint %s", taint.ToString())
			}
			return err
		})
		agent.Stop()
		must(t, nodes.Delete(t.Context(), "n1", metav1.DeleteOptions{}))
	}
}

// waitMTLSSidecar waits until a dry run of a template's pod has a sidecar with mTLS, and returns that pod.
func waitMTLSSidecar(g *guide, template corev1.PodTemplateSpec) *corev1.Pod {
	g.t.Helper()
	return waitMTLSSidecarIn(g, "shop", template)
}

func waitMTLSSidecarIn(g *guide, namespace string, template corev1.PodTemplateSpec) (pod *corev1.Pod) {
	g.t.Helper()
	template.Name, template.Spec.ServiceAccountName = "pod", "default" // the ServiceAccount admission plugin is off
	rig.Eventually(g.t, testbed.Timeout, func() (err error) {
		pod, err = g.api.Client.CoreV1().Pods(namespace).Create(g.t.Context(), &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec},
			metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if err == nil && !strings.Contains(toJSON(g.t, pod.Spec.InitContainers), mtls.PortName) {
			return fmt.Errorf("the pod has no sidecar with mTLS: %v", pod.Spec.InitContainers)
		}
		return err
	})
	return pod
}
