//go:build integration

package injection_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/test/harness"
)

// TestKustomizeComponentAddsWhatInjectAdds compares workloads with the component to the output of Manifests.
func TestKustomizeComponentAddsWhatInjectAdds(t *testing.T) {
	kustomize := harness.Tool(t, "kustomize")
	dir := t.TempDir()
	workloads := `
apiVersion: v1
kind: Pod
metadata: {name: pod, labels: {fingerpost.dev/inject: envoy}}
spec: {containers: [{name: app, image: app}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: deployment, labels: {fingerpost.dev/inject: envoy}}
spec:
  selector: {matchLabels: {app: a}}
  template:
    metadata: {labels: {app: a}}
    spec: {initContainers: [{name: first, image: app}], containers: [{name: app, image: app}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: statefulset, labels: {fingerpost.dev/inject: envoy}}
spec:
  selector: {matchLabels: {app: b}}
  template:
    metadata: {labels: {app: b}}
    spec: {containers: [{name: app, image: app}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: job, labels: {fingerpost.dev/inject: envoy}}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: app}]}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: cronjob, labels: {fingerpost.dev/inject: envoy}}
spec: {schedule: "0 3 * * *", jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: app}]}}}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: not}
spec: {template: {metadata: {labels: {fingerpost.dev/inject: "false"}}, spec: {containers: [{name: app, image: app}]}}}
`
	build := func(kustomization string) []byte {
		t.Helper()
		for name, text := range map[string]string{"workloads.yaml": workloads, "kustomization.yaml": kustomization} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		cmd := exec.Command(kustomize, "build", dir)
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if err != nil || stderr.Len() > 0 {
			t.Fatalf("%v\n%s", err, stderr.String())
		}
		return out
	}
	// kustomize only accepts a relative path for a component.
	if err := os.CopyFS(filepath.Join(dir, "component"), os.DirFS(filepath.Join("..", "components", "injection-patches"))); err != nil {
		t.Fatal(err)
	}
	patched := build("resources: [workloads.yaml]\ncomponents: [component]\n")
	injected, _, err := injection.Manifests(build("resources: [workloads.yaml]\n"), injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	a, b := objects(t, patched), objects(t, injected)
	if len(a) != 6 || len(b) != 6 {
		t.Fatalf("%d and %d objects", len(a), len(b))
	}
	for i := range a {
		if !reflect.DeepEqual(a[i], b[i]) {
			x, _ := json.MarshalIndent(a[i], "", " ")
			y, _ := json.MarshalIndent(b[i], "", " ")
			t.Errorf("the component makes\n%s\ninject makes\n%s", x, y)
		}
	}
	if again, _, err := injection.Manifests(patched, injection.Options{}); err != nil || !bytes.Equal(again, patched) {
		t.Errorf("inject changes what is patched already: %v", err)
	}
}

// A patch cannot depend on a field, so the reference has a second patch for the worker count and pod-level resources.
func TestKustomizePatchForWorkersAndPodLevelResources(t *testing.T) {
	reference, err := os.ReadFile("../../docs/reference/sidecar.md")
	if err != nil {
		t.Fatal(err)
	}
	patches := regexp.MustCompile("(?s)```yaml\n(patches:[^`]*initContainers/0/resources\n)```").FindSubmatch(reference)
	if patches == nil {
		t.Fatal("the reference has no such patch")
	}
	const deployment = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web, labels: {fingerpost.dev/inject: envoy}}
spec:
  template:
    metadata: {annotations: {fingerpost.dev/sidecar-concurrency: "4"}}
    spec: {resources: {limits: {cpu: "1"}}, containers: [{name: app, image: app}]}
`
	dir := t.TempDir()
	err = errors.Join(
		os.CopyFS(filepath.Join(dir, "component"), os.DirFS("../components/injection-patches")),
		os.WriteFile(filepath.Join(dir, "web.yaml"), []byte(deployment), 0o644),
		os.WriteFile(filepath.Join(dir, "kustomization.yaml"), append([]byte("resources: [web.yaml]\ncomponents: [component]\n"), patches[1]...), 0o644))
	if err != nil {
		t.Fatal(err)
	}
	patched, err := exec.Command(harness.Tool(t, "kustomize"), "build", dir).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, patched)
	}
	injected, _, err := injection.Manifests([]byte(deployment), injection.Options{})
	if err != nil || !reflect.DeepEqual(clean(objects(t, patched)[0]), clean(objects(t, injected)[0])) {
		t.Errorf("kustomize produced\n%s\ninject produced (%v)\n%s", patched, err, injected)
	}
}
