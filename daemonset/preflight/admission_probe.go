package preflight

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

const (
	// totalProbes is shared among the namespaces, each of which gets at least one. A probe tests one workload.
	totalProbes = 300
	// probeTimeout bounds all probes together, because a webhook that hangs delays each of them.
	probeTimeout = time.Minute
)

// admission is what dry runs have shown about a namespace.
type admission struct {
	admits  bool    // an injected pod was admitted
	injects bool    // admission has injected that pod
	denial  *denial // nil unless a pod is denied only if it is injected
	unknown string  // why there is no result, if that matters
}

// probeAdmission dry-runs pods in each namespace with injection, to find the policies that deny only injected pods.
func (c *cluster) probeAdmission(ctx context.Context, enabled usesByNamespace) map[string]admission {
	if c.nothingInjects || !c.installed && c.injected == nil || len(enabled) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	names := slices.Sorted(maps.Keys(enabled))
	results := make([]admission, len(names))
	inParallel(len(names), func(i int) {
		if ns := c.namespaces[names[i]]; ns != nil {
			results[i] = c.probeNamespace(ctx, ns, enabled[ns.Name], max(totalProbes/len(names), 1))
		}
	})
	byName := map[string]admission{}
	var denials []*denial
	for i, name := range names {
		byName[name] = results[i]
		if d := results[i].denial; d != nil {
			denials = append(denials, d)
		}
	}
	inParallel(min(len(denials), maxRemedySearches), func(i int) { c.findRemedy(ctx, denials[i]) })
	return byName
}

// probeNamespace tests up to limit workloads, starting with those that lack pods. Their own templates are the best
// evidence, because policies often deny a made-up pod for other reasons, such as its labels or its registry.
func (c *cluster) probeNamespace(ctx context.Context, ns *corev1.Namespace, use *injectionUse, limit int) (result admission) {
	urgency := func(w *workload) int {
		switch {
		case w.createError != "":
			return 0
		case w.lacksPods:
			return 1
		}
		return 2
	}
	workloads := slices.DeleteFunc(slices.Clone(use.workloads), func(w *workload) bool { return len(w.template.Spec.Containers) == 0 })
	slices.SortStableFunc(workloads, func(a, b *workload) int { return cmp.Compare(urgency(a), urgency(b)) })
	for _, w := range workloads[:min(len(workloads), limit)] {
		if result.denial == nil {
			c.probe(ctx, w, &result)
		}
	}
	// Without a result from a template, use a running pod, and then a made-up one.
	fallbacks := []*workload{use.example}
	if enablesInjection(ns.Labels) {
		p := newPod(ns.Name)
		template := &corev1.PodTemplateSpec{Spec: p.Spec}
		fallbacks = append(fallbacks, &workload{namespace: ns.Name, name: "this namespace", template: template})
	}
	for _, w := range fallbacks {
		if w != nil && result == (admission{}) {
			c.probe(ctx, w, &result)
		}
	}
	return result
}

// probe dry-runs a workload's pod, and adds the outcome to result.
func (c *cluster) probe(ctx context.Context, w *workload, result *admission) {
	admitted, err := c.dryRun(ctx, w.newPod())
	// A policy may exempt the user who runs the check, or the controller has not retried since a fix.
	if w.createError != "" {
		result.unknown = w.name + " failed to create pods: " + w.createError
	}
	if err == nil {
		if injection.Injected(admitted) {
			result.admits = true
			result.injects = result.injects || !w.isInjected()
		}
		return
	}
	if !isDenial(err) {
		result.unknown = "failed to create a dry-run pod for " + w.name + ": " + format.OneLine(err)
		return
	}
	if !c.mayCreatePods(ctx, w.namespace) { // authorization and admission both respond with 403
		result.unknown = "failed to create a dry-run pod: " + reason(err)
		return
	}
	// The dry-run pod is one more than a complete workload needs, so a full quota proves nothing.
	if strings.Contains(err.Error(), "exceeded quota") && !w.lacksPods {
		return
	}
	if w.original != nil { // its sidecar may come from its manifest, with other settings than admission's
		same := w.newPod()
		same.Spec = *w.original
		if _, err := c.dryRun(ctx, same); err == nil {
			result.admits = true
			return
		}
	}
	plain := w.newPod()
	plain.Labels[injection.Label] = injection.Never
	plain.Labels[mtls.Label] = mtls.Disabled
	removeSidecar(&plain.Spec)
	if _, plainErr := c.dryRun(ctx, plain); plainErr == nil {
		result.denial = &denial{workload: w, message: format.OneLine(err)}
	}
}

// mayCreatePods reports whether the API server confirms the user's permission. RBAC has no separate verb for dry runs.
func (c *cluster) mayCreatePods(ctx context.Context, namespace string) bool {
	review := authorizationv1.SelfSubjectAccessReview{Spec: authorizationv1.SelfSubjectAccessReviewSpec{
		ResourceAttributes: &authorizationv1.ResourceAttributes{Namespace: namespace, Verb: "create", Resource: "pods"},
	}}
	err := c.Send(ctx, http.MethodPost, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", nil, &review, &review)
	return err == nil && review.Status.Allowed
}

// isDenial reports whether the API server refused a pod, as opposed to failing to decide.
func isDenial(err error) bool {
	code := kubeclient.Code(err)
	isTransient := code == http.StatusRequestTimeout || code == http.StatusConflict || code == http.StatusTooManyRequests
	return code >= http.StatusBadRequest && code < http.StatusInternalServerError && !isTransient
}

// newPod returns a pod like those that the workload creates. Its labels and annotations are not nil.
func (w *workload) newPod() *corev1.Pod {
	p := newPod(w.namespace)
	p.ObjectMeta = metav1.ObjectMeta{
		GenerateName: p.GenerateName,
		Namespace:    w.namespace,
		Labels:       map[string]string{},
		Annotations:  map[string]string{},
	}
	for _, key := range []string{injection.Label, mtls.Label} { // admission copies them to the template
		if value := w.labels[key]; value != "" && !w.isOwned && !w.isJob {
			p.Labels[key] = value
		}
	}
	maps.Copy(p.Labels, w.template.Labels)
	maps.Copy(p.Annotations, w.template.Annotations)
	delete(p.Annotations, annotations.RateLimits) // an invalid entry is denied only in a pod without an owner, like this one
	p.Spec = *w.template.Spec.DeepCopy()
	p.Spec.ServiceAccountName = cmp.Or(p.Spec.ServiceAccountName, "default") // a projected token needs it
	return p
}
