package preflight

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// newPod returns a minimal pod for a dry run. It is not injected, and meets every Pod Security level.
func newPod(namespace string) *corev1.Pod {
	return &corev1.Pod{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{
			GenerateName: "fingerpost-check-",
			Namespace:    namespace,
			Labels:       map[string]string{injection.Label: injection.Never, mtls.Label: mtls.Disabled},
		},
		Spec: corev1.PodSpec{
			ServiceAccountName:           "default",
			AutomountServiceAccountToken: new(false),
			Containers: []corev1.Container{{Name: "check", Image: "check", SecurityContext: &corev1.SecurityContext{
				RunAsNonRoot:             new(true),
				AllowPrivilegeEscalation: new(false),
				Capabilities:             &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
				SeccompProfile:           &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
			}}},
		},
	}
}

// dryRun returns the pod as the API server would store it after admission.
func (c *cluster) dryRun(ctx context.Context, p *corev1.Pod) (*corev1.Pod, error) {
	var made corev1.Pod
	return &made, c.Send(ctx, http.MethodPost, "/api/v1/namespaces/"+url.PathEscape(p.Namespace)+"/pods", url.Values{"dryRun": {"All"}}, p, &made)
}

// maxConcurrentDryRuns limits the load on the API server and its webhooks.
const maxConcurrentDryRuns = 16

// inParallel calls dryRuns for each index below n.
func inParallel(n int, dryRuns func(i int)) {
	var group errgroup.Group
	group.SetLimit(maxConcurrentDryRuns)
	for i := range n {
		group.Go(func() error {
			dryRuns(i)
			return nil
		})
	}
	_ = group.Wait() // no function returns an error
}

// findProbeNamespace returns a namespace in which only Fingerpost's admission can deny a pod. The webhook skips the
// agents' namespace.
func (c *cluster) findProbeNamespace(ctx context.Context) string {
	for _, name := range []string{metav1.NamespaceDefault, metav1.NamespacePublic, corev1.NamespaceNodeLease} {
		if ns := c.namespaces[name]; name == c.agents || ns != nil && injection.MeshOf(ns) != "" {
			continue
		}
		if _, err := c.dryRun(ctx, newPod(name)); err == nil {
			return name
		}
	}
	return metav1.NamespaceDefault
}

// notInstalledYet is the result of a check whose subject comes with the installation.
const notInstalledYet = "not installed yet; the chart adds it"

// checkPolicies dry-runs pods with the injection label to test the admission policies or the controller's webhook.
func (c *cluster) checkPolicies(ctx context.Context) {
	namespace := c.findProbeNamespace(ctx)
	create := func(mode string) (*corev1.Pod, error) {
		p := newPod(namespace)
		p.Labels[injection.Label] = mode
		p.Annotations = map[string]string{injection.ConnectionAnnotation: injection.TLS} // Pod Security may forbid the socket
		return c.dryRun(ctx, p)
	}
	const inactive = "not installed or not active"
	webhook := c.readWebhook(ctx)
	p, err := create(injection.Envoy)
	isDenied := err != nil && (strings.Contains(err.Error(), injection.Label) || strings.Contains(err.Error(), injection.PolicyName))
	switch {
	case err == nil && injection.Injected(p):
		c.injected = p
		c.add("injection", Good, "admission is active and injects sidecars into labeled pods", "")
	case webhook != nil && (err == nil || isDenied || strings.Contains(err.Error(), webhook.Webhooks[0].Name)):
		c.nothingInjects = true
		c.addBrokenWebhook(webhook, err)
		return // the webhook also validates, and another call would wait for its timeout again
	case err == nil && !c.installed: // the finding about the agents reports that
		c.add("injection", Good, notInstalledYet, "")
	case err == nil:
		c.nothingInjects = true
		c.addWithValues("injection", Note, inactive, "only manifests from the inject command get a sidecar, and labels have no effect", c.injectionValues()...)
	case isDenied:
		c.nothingInjects = true
		c.add("injection", Missing, err.Error(),
			"labeled pods are denied because nothing injects them: reapply the chart to restore both policies and their bindings").Command = c.upgrade()
	default:
		c.add("injection", Unknown, reason(err), "failed to create a dry-run pod")
	}
	// Active policies deny every pod with this invalid label value.
	switch _, err := create("check"); {
	case err == nil && !c.installed:
		c.add("refusals", Good, notInstalledYet, "")
	case err == nil:
		c.add("refusals", Note, inactive, "the API server does not deny pods that cannot be injected; the inject command still does")
	case strings.Contains(err.Error(), injection.Label):
		c.add("refusals", Good, "admission is active and denies pods that cannot be injected", "")
	default:
		c.add("refusals", Unknown, reason(err), "failed to create a dry-run pod")
	}
}

// injectionValues returns the Helm values that turn on injection by label.
func (c *cluster) injectionValues() []template {
	if !c.mutatingPolicy && c.lacksController() {
		return []template{valueInjection, valueController}
	}
	return []template{valueInjection}
}

// checkPriority checks that the agents' priority class is allowed in their namespace. Outside kube-system, GKE and some
// other platforms admit the default class only if a ResourceQuota covers it.
func (c *cluster) checkPriority(ctx context.Context) {
	const about = "priority class"
	namespace, class := metav1.NamespaceDefault, "system-node-critical"
	if c.daemonSet != nil {
		namespace, class = c.agents, c.daemonSet.Spec.Template.Spec.PriorityClassName
	}
	if class == "" {
		c.add(about, Good, "agents have no priority class", "")
		return
	}
	p := newPod(namespace)
	p.Spec.PriorityClassName = class
	switch _, err := c.dryRun(ctx, p); {
	case err == nil:
		c.add(about, Good, class+" pods are admitted in namespace "+namespace, "")
	case strings.Contains(err.Error(), "no PriorityClass"):
		c.add(about, Missing, "PriorityClass "+class+" not found", "agents cannot restart: create it, or change agent.priorityClassName in the Helm values")
	case !strings.Contains(err.Error(), "insufficient quota"):
		c.add(about, Unknown, reason(err), "failed to create a dry-run pod")
	case c.daemonSet != nil:
		c.addWithValues(about, Missing, "namespace "+namespace+" has no ResourceQuota for "+class+", so pods with that priority class are denied",
			"agents cannot restart until the chart adds the quota", valueQuota)
	default:
		c.add(about, Good, class+" requires a ResourceQuota outside kube-system", "the chart's preset for this platform adds it")
	}
}
