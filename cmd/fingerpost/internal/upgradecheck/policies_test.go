package upgradecheck

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

func TestPolicyStepIsOnlyForPermissivePods(t *testing.T) {
	enforced := authz.Rules{
		authz.New("shop", "all", authz.ModeEnforce, authz.Target{Kind: authz.KindNamespace}),
		authz.New("shop", "db", authz.ModeEnforce, authz.TargetOf("Pod/db")),
		authz.New("shop", "other", authz.ModeEnforce, authz.TargetOf("Pod/other")),
	}
	for _, c := range []struct {
		podLabel, namespaceLabel string
		hasSidecar, isAffected   bool
	}{
		{"", mtls.Permissive, true, true},
		{"", "", true, true},
		{mtls.Permissive, mtls.Strict, true, true},
		{"", mtls.Strict, true, false},
		{mtls.Strict, mtls.Permissive, true, false},
		{"", mtls.Permissive, false, false},
	} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db", Labels: map[string]string{mtls.Label: c.podLabel}}}
		if c.hasSidecar {
			pod.Spec.InitContainers = []corev1.Container{{
				RestartPolicy: new(corev1.ContainerRestartPolicyAlways),
				Ports:         []corev1.ContainerPort{{Name: mtls.PortName, ContainerPort: mtls.Port}},
			}}
		}
		targets := permissiveTargets{
			namespace: &metav1.ObjectMeta{Name: "shop", Labels: map[string]string{mtls.Label: c.namespaceLabel}},
			enforced:  enforced,
		}
		targets.addPod(pod)
		if isAffected := len(targets.workloads) > 0; isAffected != c.isAffected {
			t.Errorf("%+v: the affected workloads are %q", c, targets.workloads)
		}
		if step := targets.step(); c.isAffected && !strings.Contains(step, "`kubectl -n shop patch fpauthz all db --type") {
			t.Errorf("%+v: the step is %q", c, step)
		}
	}
}
