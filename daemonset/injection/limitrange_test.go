//go:build integration

package injection_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestDefaultRequestYieldsToALimitRange(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkLowLimitRange(t, s, install(t, s))
}

func checkLowLimitRange(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	limits := fromYAML[*corev1.LimitRange](t, "{metadata: {name: team}, spec: {limits: [{type: Container, max: {cpu: 50m}}]}}")
	if _, err := s.Client.CoreV1().LimitRanges(ns).Create(t.Context(), limits, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	check := func(what string, p *corev1.Pod) {
		t.Helper()
		rig.Eventually(t, time.Minute, func() error {
			admitted, err := dryRun(s, ns, p)
			if err != nil {
				return fmt.Errorf("%s: %w", what, err)
			}
			got, added := sidecarAmounts(admitted), len(admitted.Spec.InitContainers)
			if got != "cpu 50m/50m memory 64Mi/-" || added != 1 {
				return fmt.Errorf("%s: %d init containers, and the sidecar has %s", what, added, got)
			}
			return nil
		})
	}
	labeled := pod(injection.Envoy, nil)
	check("labeled pod", labeled)
	check("injected manifest", injectWith(t, labeled, &corev1.Namespace{}))
	update(t, s, ns, func(n *corev1.Namespace) { n.Labels[injection.Label] = injection.Envoy })
	check("labeled namespace", pod(injection.Envoy, func(p *corev1.Pod) { p.Labels = nil }))
	check("both labeled", labeled)
}
