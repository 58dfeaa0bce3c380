package injection

import (
	"cmp"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/annotations/unmatched"
)

// noteUnmatched gives each workload a warning for the callers and methods in its annotations that are likely mistakes.
func noteUnmatched(workloads []*workload) {
	accounts := unmatched.NewAccounts(unmatched.Manifests)
	for _, w := range workloads {
		if spec := &w.template.Spec; w.skipped == "" {
			accounts.Add(w.namespace, cmp.Or(spec.ServiceAccountName, spec.DeprecatedServiceAccount, "default"), w.name)
		}
	}
	for _, w := range workloads {
		pod := annotations.ParsePod(w.namespace, w.template.Annotations)
		w.ignored = append(w.ignored, accounts.Callers(w.namespace, pod.RateLimits...)...)
		w.ignored = append(w.ignored, unmatched.Methods(pod, nil)...)
	}
}
