//go:build integration

package preflight_test

import (
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestControllersOnOneNodeAreReported(t *testing.T) {
	const about = "controller placement"
	const pod = `{apiVersion: v1, kind: Pod, metadata: {namespace: %s, name: %s,
  labels: {app.kubernetes.io/name: fingerpost-controller}}, spec: {nodeName: %s, containers: [{name: c, image: c}]}}`
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	create(t, s, `{apiVersion: apps/v1, kind: Deployment, metadata: {name: fingerpost-controller, namespace: %s}, spec: {
  selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: c}]}}}}`, ns)
	for _, name := range []string{"one", "two"} {
		create(t, s, `{apiVersion: v1, kind: Node, metadata: {name: %s}}`, name)
		create(t, s, pod, ns, name, "one")
	}
	checkFinding(t, check(t, s.Config, ns), about, preflight.Note, "all 2 replicas run on node one")

	create(t, s, pod, ns, "three", "two")
	if slices.ContainsFunc(check(t, s.Config, ns).Findings, func(f preflight.Finding) bool { return f.About == about }) {
		t.Error("replicas on two nodes were reported")
	}
}
