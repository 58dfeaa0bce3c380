package preflight

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
)

// minTLSMemoryLimit leaves a sidecar room to shed a flood of inbound requests; see docs/reference/limits.md.
const minTLSMemoryLimit = 512 << 20

// describeLowMemoryLimit names a pod if the memory limit of its mTLS sidecar is too low for load shedding.
func describeLowMemoryLimit(p *corev1.Pod) (low []string) {
	for _, container := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		limit := container.Resources.Limits.Memory()
		isLow := !limit.IsZero() && limit.Value() < minTLSMemoryLimit
		if container.Name == wellknown.SidecarContainer && isLow && injection.HasTLS(&p.Spec) {
			low = append(low, p.Namespace+"/"+p.Name+" ("+limit.String()+")")
		}
	}
	return low
}

// addLowMemoryLimits reports the results of [describeLowMemoryLimit].
func (c *cluster) addLowMemoryLimits(low []string) {
	const about = "sidecar memory limits"
	if len(low) > 0 {
		c.add(about, Note, "mTLS sidecars have a memory limit below 512Mi: "+abbreviate(low),
			"a flood of requests from any pod with a certificate can get these sidecars OOM-killed: "+
				"set fingerpost.dev/sidecar-memory-limit to 512Mi or more, and restart the pods")
	}
}
