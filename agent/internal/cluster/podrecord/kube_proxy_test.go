package podrecord_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
)

func TestSettingsOfKubeProxyNeedAClusterIP(t *testing.T) {
	for name, c := range map[string]struct {
		spec corev1.ServiceSpec
		want bool
	}{
		"ClusterIP":    {corev1.ServiceSpec{ClusterIP: "10.96.0.1"}, true},
		"headless":     {corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone}, false},
		"ExternalName": {corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: "example.com"}, false},
	} {
		service := &corev1.Service{Spec: c.spec}
		service.Annotations = map[string]string{"idling.alpha.openshift.io/idled-at": "2026-01-01T00:00:00Z"}
		service.Spec.InternalTrafficPolicy = new(corev1.ServiceInternalTrafficPolicyLocal)
		service.Spec.SessionAffinity = corev1.ServiceAffinityClientIP
		if got := podrecord.ConvertService(service); got.Local != c.want || got.ClientIP != c.want || got.Idled != c.want {
			t.Errorf("%s: got %+v, want the settings to be %t", name, *got, c.want)
		}
	}
}
