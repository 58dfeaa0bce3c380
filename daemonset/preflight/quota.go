package preflight

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// sidecarPrefix starts the annotations that set the sidecar's resources.
const sidecarPrefix = "fingerpost.dev/sidecar-"

// sidecarAnnotation returns the annotation for a resource. kind is "request" or "limit".
func sidecarAnnotation(name corev1.ResourceName, kind string) string {
	return sidecarPrefix + string(name) + "-" + kind
}

// checkQuotas finds namespaces in which a LimitRange or ResourceQuota rejects sidecars. It returns the findings for the
// namespaces in which injection is enabled, and reports the other namespaces itself.
func (c *cluster) checkQuotas(ctx context.Context, enabled map[string]*injectionUse) map[string]*Finding {
	const about = "quotas"
	budgets := map[string]*budget{}
	of := func(namespace string) *budget {
		if budgets[namespace] == nil {
			budgets[namespace] = &budget{}
		}
		return budgets[namespace]
	}
	err := kubeclient.Each(ctx, c.Client, "/api/v1/limitranges", "", func(r *corev1.LimitRange) { of(r.Namespace).ranges = append(of(r.Namespace).ranges, *r) })
	if err == nil {
		err = kubeclient.Each(ctx, c.Client, "/api/v1/resourcequotas", "", func(q *corev1.ResourceQuota) { of(q.Namespace).quotas = append(of(q.Namespace).quotas, *q) })
	}
	if err != nil {
		c.add(about, Unknown, reason(err), "")
		return nil
	}
	defaults, rejections := c.defaultResources(budgets), map[string]*Finding{}
	var others []string
	var first *Finding
	for _, name := range slices.Sorted(maps.Keys(budgets)) {
		ns, use := c.namespaces[name], enabled[name]
		switch {
		case ns == nil: // created since the list
		case !c.covers(name):
		case use != nil:
			for _, s := range use.sidecars {
				rejections[name] = cmp.Or(rejections[name], c.findRejection(ns, budgets[name], defaults, s))
			}
		case name != c.agents:
			if f := c.findRejection(ns, budgets[name], defaults, sidecar{}); f != nil {
				others, first = append(others, name), cmp.Or(first, f)
			}
		}
	}
	if first == nil {
		c.add(about, Good, "no quota would reject sidecars in namespaces without injection", "")
	} else {
		c.inform(about, fmt.Sprintf("sidecars would be rejected in %s. In %s, %s", abbreviate(others), others[0], first.Found),
			"before you enable injection, set the sidecar's resources with namespace annotations").Command = first.Command
	}
	return rejections
}

// findRejection returns a finding if a namespace rejects a sidecar, and otherwise nil.
func (c *cluster) findRejection(ns *corev1.Namespace, b *budget, defaults injection.Resources, s sidecar) *Finding {
	if s.podLevel { // quotas then require no container limits, and the sidecar inherits no requests
		return nil
	}
	var reasons []string
	var fix map[string]string
	if s.existing != nil {
		reasons, fix = b.fit(*s.existing, c.injected != nil)
	}
	if s.existing == nil || len(reasons) > 0 && !s.inManifest { // admission injects the next pod
		reasons, fix = b.fit(defaults.For(&corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Annotations: s.annotations}}, ns), true)
	}
	if len(reasons) == 0 {
		return nil
	}
	var pairs []string
	isOverridden := false
	for _, key := range slices.Sorted(maps.Keys(fix)) {
		pairs, isOverridden = append(pairs, key+"="+fix[key]), isOverridden || s.annotations[key] != ""
	}
	f := &Finding{About: "quotas of " + ns.Name, State: Missing, Found: strings.Join(reasons, "; ")}
	switch all := strings.Join(pairs, " and "); {
	case s.inManifest:
		f.Means = "pods with a sidecar in their manifest are denied: annotate the original pod template with " + all + ", and inject it again"
	case isOverridden:
		f.Means = "pods with a sidecar are denied: change their annotations to " + all
	default:
		f.Means = "pods with a sidecar are denied: annotate the namespace with " + all
		for i := range pairs {
			pairs[i] = strings.TrimPrefix(pairs[i], sidecarPrefix)
		}
		f.Command = c.Shell.command(sizeSidecars.with(ns.Name, pairs))
	}
	return f
}

// defaultResources returns the resources of a sidecar without annotations. The dry-run pod shows the installed values,
// unless its namespace has changed them.
func (c *cluster) defaultResources(budgets map[string]*budget) injection.Resources {
	p := c.injected
	if p == nil || budgets[p.Namespace] != nil && len(budgets[p.Namespace].ranges) > 0 {
		return injection.Resources{}
	}
	for key := range cmp.Or(c.namespaces[p.Namespace], &corev1.Namespace{}).Annotations {
		if strings.HasPrefix(key, sidecarPrefix) && key != annotations.Concurrency {
			return injection.Resources{}
		}
	}
	text := func(list corev1.ResourceList, name corev1.ResourceName) string {
		if q, ok := list[name]; ok {
			return q.String()
		}
		return ""
	}
	r := cmp.Or(sidecarResources(&p.Spec), &corev1.ResourceRequirements{})
	return injection.Resources{
		CPURequest:    text(r.Requests, corev1.ResourceCPU),
		CPULimit:      text(r.Limits, corev1.ResourceCPU),
		MemoryRequest: text(r.Requests, corev1.ResourceMemory),
		MemoryLimit:   text(r.Limits, corev1.ResourceMemory),
	}
}

// sidecarResources returns the resources of a pod's sidecar, or nil if it has none.
func sidecarResources(spec *corev1.PodSpec) *corev1.ResourceRequirements {
	for _, c := range spec.InitContainers {
		if c.Name == injection.Container {
			return c.Resources.DeepCopy()
		}
	}
	return nil
}
