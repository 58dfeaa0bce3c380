package preflight

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// budget has the objects of a namespace that limit the resources of its containers.
type budget struct {
	ranges []corev1.LimitRange
	quotas []corev1.ResourceQuota
}

// checkQuotas finds namespaces where a LimitRange or ResourceQuota refuses a sidecar with its usual resources.
// asks has the namespaces that ask for injection.
func (c *cluster) checkQuotas(ctx context.Context, asks map[string]int) {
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
	var sidecar corev1.ResourceRequirements
	if err == nil {
		sidecar, err = sidecarResources()
	}
	if err != nil {
		c.add(about, Unknown, reason(err), "")
		return
	}
	var others []string
	for _, name := range slices.Sorted(maps.Keys(budgets)) {
		refuses, annotation := budgets[name].refuses(sidecar)
		switch {
		case refuses == "":
		case asks[name] > 0:
			c.add("quotas of "+name, Missing, refuses, "its pods are refused with a sidecar: annotate them "+annotation)
		default:
			others = append(others, name)
		}
	}
	if len(others) == 0 {
		c.add(about, Good, "none refuses a sidecar where nothing asks for one yet", "")
		return
	}
	refuses, annotation := budgets[others[0]].refuses(sidecar)
	c.add(about, Note, fmt.Sprintf("sidecars with their usual resources are refused in %s: %s", some(others), refuses), "annotate pods there "+annotation)
}

// sidecarResources returns the resources of an injected sidecar without annotations.
func sidecarResources() (corev1.ResourceRequirements, error) {
	text, _, err := injection.Manifests([]byte("{apiVersion: v1, kind: Pod, metadata: {name: check}, spec: {containers: [{name: check, image: check}]}}"), injection.Options{})
	if err != nil {
		return corev1.ResourceRequirements{}, err
	}
	var p corev1.Pod
	if err := yaml.Unmarshal(text, &p); err != nil {
		return corev1.ResourceRequirements{}, err
	}
	for _, c := range p.Spec.InitContainers {
		if c.Name == injection.Container {
			return c.Resources, nil
		}
	}
	return corev1.ResourceRequirements{}, fmt.Errorf("an injected pod has no container %s", injection.Container)
}

// refuses returns why the API server refuses a container with these resources, and an annotation of the pod that
// helps. Both are empty if it does not refuse it.
func (b *budget) refuses(r corev1.ResourceRequirements) (why, annotation string) {
	limits := maps.Clone(r.Limits)
	if limits == nil {
		limits = corev1.ResourceList{}
	}
	items := func(f func(name string, item corev1.LimitRangeItem)) {
		for _, lr := range b.ranges {
			for _, item := range lr.Spec.Limits {
				if item.Type == corev1.LimitTypeContainer {
					f(lr.Name, item)
				}
			}
		}
	}
	items(func(_ string, item corev1.LimitRangeItem) {
		for name, v := range item.Default {
			if _, has := limits[name]; !has {
				limits[name] = v
			}
		}
	})
	items(func(lr string, item corev1.LimitRangeItem) {
		for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
			request, limit := r.Requests[name], limits[name]
			least, hasLeast := item.Min[name]
			ratio, hasRatio := item.MaxLimitRequestRatio[name]
			switch {
			case why != "":
			case hasLeast && request.Cmp(least) < 0:
				why = fmt.Sprintf("LimitRange %s wants at least %s of %s for each container, and a sidecar requests %s", lr, least.String(), name, request.String())
				annotation = sidecarAnnotation(name, "request", least)
			case hasRatio && !limit.IsZero() && limit.AsApproximateFloat64() > ratio.AsApproximateFloat64()*request.AsApproximateFloat64():
				why = fmt.Sprintf("LimitRange %s allows %s times the request as the limit of %s, and gives a sidecar %s for %s", lr, ratio.String(), name, limit.String(), request.String())
				annotation = sidecarAnnotation(name, "limit", request)
			}
		}
	})
	for _, q := range b.quotas {
		if q.Spec.ScopeSelector != nil || slices.ContainsFunc(q.Spec.Scopes, func(s corev1.ResourceQuotaScope) bool {
			return s != corev1.ResourceQuotaScopeNotBestEffort && s != corev1.ResourceQuotaScopeNotTerminating
		}) {
			continue // it is for other pods than those of usual workloads
		}
		for name, resourceName := range map[corev1.ResourceName]corev1.ResourceName{corev1.ResourceLimitsCPU: corev1.ResourceCPU, corev1.ResourceLimitsMemory: corev1.ResourceMemory} {
			if _, has := limits[resourceName]; has || why != "" {
				continue
			}
			if _, counted := q.Spec.Hard[name]; counted {
				why = fmt.Sprintf("ResourceQuota %s counts %s, so each container needs a limit, and a sidecar has none", q.Name, name)
				annotation = `fingerpost.dev/sidecar-cpu-limit: "1" and fingerpost.dev/sidecar-memory-limit: 256Mi`
			}
		}
	}
	return why, annotation
}

func sidecarAnnotation(name corev1.ResourceName, kind string, value resource.Quantity) string {
	return strings.Join([]string{"fingerpost.dev/sidecar-" + string(name) + "-" + kind, value.String()}, ": ")
}
