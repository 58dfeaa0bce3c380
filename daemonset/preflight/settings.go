package preflight

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

const aboutSettings = "labels and annotations"

// settingKinds are the workloads whose labels and annotations are checked.
var settingKinds = []struct{ apiVersion, kind string }{
	{"apps/v1", "Deployment"},
	{"apps/v1", "StatefulSet"},
	{"apps/v1", "DaemonSet"},
	{"batch/v1", "CronJob"},
	{"batch/v1", "Job"},
	{"argoproj.io/v1alpha1", "Rollout"},
}

// checkSettings lists the Fingerpost labels and annotations that have no effect. It adds no finding if there are none.
func (c *cluster) checkSettings(ctx context.Context) {
	const about, shown = aboutSettings, 50
	var lines []string
	// Pods and Jobs repeat the mistakes of the workloads that create them.
	type mistake struct{ namespace, text string }
	seen := map[mistake]bool{}
	add := func(kind string, m *metav1.ObjectMeta, messages []string) {
		name, isOwned := strings.TrimPrefix(m.Namespace+"/"+m.Name, "/"), metav1.GetControllerOf(m) != nil
		for _, text := range messages {
			if key := (mistake{m.Namespace, text}); !isOwned || !seen[key] {
				seen[key], lines = true, append(lines, kind+" "+name+": "+text)
			}
		}
	}
	for _, name := range c.coveredNamespaces() {
		m := &c.namespaces[name].ObjectMeta
		add("Namespace", m, annotations.CheckKeys(annotations.OnNamespace, m))
	}
	var errs []error
	for _, k := range settingKinds {
		path := "/apis/" + k.apiVersion + "/" + strings.ToLower(k.kind) + "s"
		err := kubeclient.Each(ctx, c.Client, c.covered(path), "", func(w *annotations.Workload) {
			add(k.kind, &w.Metadata, w.Check())
		})
		if code := kubeclient.Code(err); k.kind != "Rollout" || code != http.StatusNotFound && code != http.StatusForbidden {
			errs = append(errs, err) // Argo Rollouts is optional
		}
	}
	limited := map[string]bool{} // namespaces whose pod specs are needed
	errs = append(errs,
		kubeclient.EachMetadata(ctx, c.Client, c.covered("/api/v1/pods"), func(p *metav1.PartialObjectMetadata) {
			add("Pod", &p.ObjectMeta, annotations.CheckPod(&p.ObjectMeta))
			if annotations.HasRateLimits(p.Annotations) {
				limited[p.Namespace] = true
			}
		}),
		kubeclient.Each(ctx, c.Client, c.covered("/api/v1/services"), "", func(s *corev1.Service) {
			add("Service", &s.ObjectMeta, annotations.CheckService(s))
		}))
	for _, kind := range []string{"HTTPRoute", "GRPCRoute"} {
		path := "/apis/gateway.networking.k8s.io/v1/" + strings.ToLower(kind) + "s"
		err := kubeclient.EachMetadata(ctx, c.Client, c.covered(path), func(r *metav1.PartialObjectMetadata) {
			add(kind, &r.ObjectMeta, annotations.CheckRoute(&r.ObjectMeta))
		})
		if code := kubeclient.Code(err); code != http.StatusNotFound && code != http.StatusForbidden {
			errs = append(errs, err) // the Gateway API is optional
		}
	}
	names := &limitNames{cluster: c, sampled: map[string]bool{}}
	for _, namespace := range slices.Sorted(maps.Keys(limited)) {
		errs = append(errs, kubeclient.Each(ctx, c.Client, "/api/v1/namespaces/"+namespace+"/pods", "", func(p *corev1.Pod) {
			add("Pod", &p.ObjectMeta, append(c.whyNotLimited(p), names.check(ctx, p)...))
		}))
	}
	errs = append(errs, names.err)
	for _, line := range lines[:min(len(lines), shown)] {
		c.add(about, Note, line, "")
	}
	if len(lines) > shown {
		c.add(about, Note, fmt.Sprintf("%d more have no effect", len(lines)-shown), "fix those above, and repeat this check")
	}
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		c.add(about, Unknown, reason(errs[i]), "labels and annotations without effect may be missing from this report")
	}
}
