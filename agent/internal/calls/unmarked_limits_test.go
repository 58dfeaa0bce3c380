package calls_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

func TestRateLimitsAreNoEvidenceFromSidecarsWithoutMarks(t *testing.T) {
	const exhausted, unavailable = "8", "14"
	for _, c := range []struct {
		callerVersion, limits, status string
		isLimited                     bool
	}{
		{"4", "5/s", exhausted, true},
		{"4", "5/s", unavailable, false},
		{"4", "", exhausted, false},
		{"5", "5/s", exhausted, false}, // the application's own status
	} {
		n, cart := newNode(t), pod("n1", "cart", 3)
		cart.Annotations = map[string]string{annotations.RateLimits: c.limits}
		for p, version := range map[*corev1.Pod]string{pod("n1", "web", 1): c.callerVersion, cart: "5"} {
			p.Spec.Containers = append(p.Spec.Containers, corev1.Container{
				Args: []string{`"` + bootstrapversion.MetadataKey + `":"` + version + `"`},
				Ports: []corev1.ContainerPort{
					{Name: mtls.PortName, ContainerPort: mtls.Port},
					{Name: redirection.TunnelPortName, ContainerPort: redirection.TunnelPort},
				},
			})
			n.store.Upsert(kube.Convert(p))
		}
		if got := observing(n)(entry(time.Millisecond, "", c.status, nil))[0]; (got.Outcome == balance.RateLimited) != c.isLimited {
			t.Errorf("%+v: the load balancer got %+v", c, got)
		}
	}
}
