//go:build integration

package daemonset_test

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const balanceVariable = "FINGERPOST_BALANCE_DETECTED_PORTS"

// checkBalancesDetectedPorts checks the setting of the installed agents.
func (c *cluster) checkBalancesDetectedPorts(t *testing.T, want bool) {
	t.Helper()
	set, err := c.Client.AppsV1().DaemonSets(agents).Get(t.Context(), "fingerpost", metav1.GetOptions{})
	must(t, err)
	env := set.Spec.Template.Spec.Containers[0].Env
	if got := slices.Contains(env, corev1.EnvVar{Name: balanceVariable, Value: "true"}); got != want {
		t.Errorf("detected ports are balanced: %v, want %v", got, want)
	}
}

func TestTemplateBalancesDetectedPortsOnlyOnRequest(t *testing.T) {
	for value, want := range map[string]bool{"auto": false, "false": false, "true": true} {
		manifests, err := templateText(t, "platform=kind,redirect.balanceDetectedPorts="+value)
		must(t, err)
		if got := strings.Contains(manifests, balanceVariable); got != want {
			t.Errorf("with %s, detected ports are balanced: %v", value, got)
		}
	}
}
