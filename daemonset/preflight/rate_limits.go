package preflight

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// whyNotLimited returns why a pod's rate limits do not hold for all callers, or nil.
func (c *cluster) whyNotLimited(p *corev1.Pod) []string {
	mode := p.Labels[mtls.Label]
	if ns, ok := c.namespaces[p.Namespace]; ok {
		mode = cmp.Or(mode, ns.Labels[mtls.Label])
	}
	switch {
	case isTerminated(p) || !annotations.HasRateLimits(p.Annotations):
	case !injection.HasTLS(&p.Spec):
		return []string{annotations.RateLimitsNeedTLS}
	case mode != mtls.Strict:
		return []string{annotations.RateLimitsNeedStrict}
	}
	return nil
}
