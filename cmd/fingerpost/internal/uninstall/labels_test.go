//go:build integration

package uninstall_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/uninstall"
	"github.com/fingerpost/fingerpost/daemonset/injection"
)

// labelled holds workloads after the admission policy has copied the label to their pod templates.
const labelled = `
apiVersion: v1
kind: Namespace
metadata: {name: store, labels: {fingerpost.dev/tls: permissive, fingerpost.dev/inject: envoy, mine: stays}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cart, namespace: store, labels: {fingerpost.dev/tls: strict, fingerpost.dev/inject: envoy, mine: stays}, annotations: {fingerpost.dev/tls-template: strict, fingerpost.dev/inject-template: envoy, mine: stays}}
spec:
  selector: {matchLabels: {app: cart}}
  template:
    metadata: {labels: {app: cart, fingerpost.dev/tls: strict, fingerpost.dev/inject: envoy}}
    spec: {containers: [{name: cart, image: cart}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: store}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db, fingerpost.dev/inject: grpc}}
    spec: {containers: [{name: db, image: db}]}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: alone, namespace: store, labels: {fingerpost.dev/inject: envoy}, annotations: {fingerpost.dev/inject-template: envoy}}
spec:
  selector: {matchLabels: {app: alone}}
  template:
    metadata: {labels: {app: alone, fingerpost.dev/inject: envoy}}
    spec: {containers: [{name: alone, image: alone}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly, namespace: store, labels: {fingerpost.dev/inject: envoy}, annotations: {fingerpost.dev/inject-template: envoy}}
spec:
  schedule: "0 0 * * *"
  jobTemplate:
    spec:
      template:
        metadata: {labels: {fingerpost.dev/inject: envoy}}
        spec: {restartPolicy: Never, containers: [{name: nightly, image: nightly}]}
`

// Otherwise a later installation would inject these workloads again, although they have no visible label.
func TestPrintedCommandsRemoveLabelsWithTheirCopies(t *testing.T) {
	c := newCluster(t, "one")
	c.apply(labelled)
	t.Cleanup(func() {
		_ = c.Client.CoreV1().Namespaces().Delete(context.Background(), "store", metav1.DeleteOptions{})
	})
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind"))
	out, err := c.run(t.Context(), c.Config, nil)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	run := 0
	for line := range strings.Lines(out) {
		if command := strings.TrimSpace(line); strings.HasPrefix(command, "kubectl ") && strings.Contains(command, "fingerpost.dev/") {
			run++
			c.shell(command)
		}
	}
	if run != 5 {
		t.Errorf("%d commands for labels in\n%s", run, out)
	}
	ctx, get := t.Context(), metav1.GetOptions{}
	apps := c.Client.AppsV1()
	namespace, err1 := c.Client.CoreV1().Namespaces().Get(ctx, "store", get)
	cart, err2 := apps.Deployments("store").Get(ctx, "cart", get)
	db, err3 := apps.StatefulSets("store").Get(ctx, "db", get)
	alone, err4 := apps.ReplicaSets("store").Get(ctx, "alone", get)
	nightly, err5 := c.Client.BatchV1().CronJobs("store").Get(ctx, "nightly", get)
	for _, err := range []error{err1, err2, err3, err4, err5} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, object := range []metav1.Object{namespace, cart, db, alone, nightly} {
		object.SetManagedFields(nil)
		text, err := json.Marshal(object)
		if err != nil || strings.Contains(string(text), "fingerpost.dev") {
			t.Errorf("%v, %s", err, text)
		}
	}
	if cart.Labels["mine"] != "stays" || cart.Annotations["mine"] != "stays" || cart.Spec.Template.Labels["app"] != "cart" || namespace.Labels["mine"] != "stays" {
		t.Errorf("more than the label is gone: %+v, %+v", cart, namespace)
	}
}

func TestNothingIsRemovedWhilePodsHaveTLS(t *testing.T) {
	c := newCluster(t, "one")
	ns := c.Namespace(t)
	pod, _, err := injection.Files([]injection.File{{Data: []byte(`
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: ` + ns + `, labels: {fingerpost.dev/tls: permissive}}
spec: {serviceAccountName: default, containers: [{name: web, image: web}]}
`)}}, injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	c.apply(string(pod))
	t.Cleanup(func() {
		_ = c.Client.CoreV1().Pods(ns).Delete(context.Background(), "web", *metav1.NewDeleteOptions(0))
	})
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind"))
	var w writes
	out, err := c.run(t.Context(), w.record(c.Config), nil)
	if err == nil || len(w.all) > 0 || !strings.Contains(err.Error(), "pods of "+ns+"/pod/web use mTLS") {
		t.Errorf("%v, wrote %q\n%s", err, w.all, out)
	}
	if out, err := c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.Force = true }); err != nil || len(c.left()) > 0 {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestDryRunListsSidecarsInManifests(t *testing.T) {
	c := newCluster(t, "one")
	c.apply(kustomize(t, "../../../../daemonset/overlays/kind"))
	ns := c.Namespace(t)
	c.apply(strings.ReplaceAll(sidecarInManifest, "namespace: default", "namespace: "+ns))
	var w writes
	out, err := c.run(t.Context(), w.record(c.Config), func(o *uninstall.Options) { o.DryRun = true })
	if err != nil || len(w.all) > 0 || !strings.Contains(out, "The uninstall would stop here: new pods of "+ns+"/statefulset/db would wait") ||
		!strings.Contains(out, "A real run would stop") || !strings.Contains(out, "would delete DaemonSet fingerpost/fingerpost\n") {
		t.Errorf("%v, wrote %q\n%s", err, w.all, out)
	}
	if err := c.Client.AppsV1().StatefulSets(ns).Delete(t.Context(), "db", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if out, err := c.run(t.Context(), c.Config, nil); err != nil || len(c.left()) > 0 {
		t.Errorf("%v\n%s", err, out)
	}
}
