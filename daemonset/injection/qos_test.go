//go:build integration

package injection_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestLabelCausesAWarningIfThePodBecomesBurstable(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := install(t, s)
	w := workloadsOf(t, s, ns, "Deployment")
	const (
		want       = "from Guaranteed to Burstable"
		envoy      = "fingerpost.dev/inject: envoy"
		guaranteed = "limits: {cpu: '1', memory: 1Gi}"
		cpuLimit   = "fingerpost.dev/sidecar-cpu-limit: 100m"
	)
	manifest := func(label, annotations, resources string) string {
		return fmt.Sprintf(`---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, labels: {%s}}, spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}, annotations: {%s}}, spec: {containers: [{name: app, image: app, resources: {%s}}]}}}}`,
			label, annotations, resources)
	}
	for _, c := range []struct{ manifest, warning string }{
		{manifest(envoy, "", guaranteed), want},
		{manifest(envoy, cpuLimit, guaranteed+", requests: {cpu: 1000m}"), want},
		{manifest(envoy, cpuLimit+", fingerpost.dev/sidecar-memory-limit: 64Mi", guaranteed), ""},
		{manifest(envoy, "", guaranteed+", requests: {cpu: 500m}"), ""},
		{manifest(envoy, "", ""), ""},
		{manifest("fingerpost.dev/inject: grpc", "", guaranteed), ""},
	} {
		w.expectWarning(c.warning, func() error { return dryRunObject(t, w.all, ns, fromYAML[map[string]any](t, c.manifest)) })
		_, outcomes, err := injection.Manifests([]byte(c.manifest), injection.Options{})
		if err != nil || strings.Contains(outcomes[0].Warnings, want) != (c.warning != "") {
			t.Errorf("inject returned %v and %+v for %s", err, outcomes, c.manifest)
		}
	}
	unlabeled := func() error {
		return dryRunObject(t, w.all, ns, fromYAML[map[string]any](t, manifest("", "", guaranteed)))
	}
	w.expectWarning("", unlabeled)
	update(t, s, ns, func(n *corev1.Namespace) { n.Labels[injection.Label] = injection.Envoy })
	w.expectWarning(want, unlabeled)
}
