//go:build integration

package check_test

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
)

// deployment returns a manifest. labels are the Deployment's own.
func deployment(namespace, name, labels string) string {
	return fmt.Sprintf(`
{apiVersion: apps/v1, kind: Deployment, metadata: {namespace: %s, name: %s, labels: {%s}}, spec: {
  selector: {matchLabels: {app: %[2]s}},
  template: {metadata: {labels: {app: %[2]s}}, spec: {containers: [
    {name: app, image: "registry.example/app:v1", resources: {limits: {memory: 1Gi}}}]}}}}
---`, namespace, name, labels)
}

// createReplica creates the pod NAME-5f-a of a Deployment.
func (u *user) createReplica(namespace, name, labels string) {
	u.t.Helper()
	u.apply(fmt.Sprintf(`{apiVersion: v1, kind: Pod, spec: {serviceAccountName: default, containers: [{name: app, image: app}]}, metadata: {
  namespace: %s, name: %s-5f-a, labels: {pod-template-hash: 5f, %s},
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: %[2]s-5f, uid: "1", controller: true}]}}`, namespace, name, labels))
}

// replaceStuckPods corrects a sidecar image that cannot be pulled.
func replaceStuckPods(u *user) {
	u.do("kubectl create namespace stuck")
	u.setValues("injection.image=registry.example/missing:v1")
	u.waitFor("kubectl -n stuck run probe --image=app --labels=fingerpost.dev/inject=envoy --dry-run=server -o yaml | grep missing:v1")
	u.createReplica("stuck", "web", "fingerpost.dev/inject: envoy")
	u.SetStatus(u.t, "stuck", "web-5f-a", func(s *corev1.PodStatus) {
		state := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}}
		s.InitContainerStatuses = []corev1.ContainerStatus{{Name: injection.Container, State: state}}
	})
	u.expect("sidecars", missing, "stuck/web-5f-a", "ImagePullBackOff", "missing:v1", "correct the Helm value injection.image")
	u.setValues("injection.image=registry.example/envoy:v1")
	u.run(u.expect("sidecars", missing, "injection.image has changed", "delete pod").Command)
	u.waitFor("! " + u.checkCommand() + " | grep sidecar-start-failed")
}

// restartForTLS labels a namespace in which one workload already has a sidecar.
func restartForTLS(u *user) {
	u.do("kubectl create namespace late && kubectl annotate namespace late fingerpost.dev/agent-connection=tls")
	u.apply(deployment("late", "router", "fingerpost.dev/inject: envoy") + deployment("late", "store", "") +
		deployment("late", "legacy", "fingerpost.dev/inject: envoy, fingerpost.dev/tls: disabled"))
	u.createReplica("late", "router", "fingerpost.dev/inject: envoy")
	u.createReplica("late", "legacy", "fingerpost.dev/inject: envoy, fingerpost.dev/tls: disabled")
	u.createReplica("late", "store", "")
	u.expect("namespace late", good)
	u.do("kubectl label namespace late fingerpost.dev/inject=envoy fingerpost.dev/tls=permissive")
	f := u.expect("namespace late", note, "no mTLS: pod/router-5f-a", "pod/store-5f-a", "restart deployment/router deployment/store")
	if strings.Contains(f.Found+f.Command, "legacy") {
		u.t.Errorf("a workload that opted out needs no restart: %+v", f)
	}
	u.run(f.Command)
	u.do("kubectl -n late delete pod router-5f-a store-5f-a")
	u.createReplica("late", "router", "fingerpost.dev/inject: envoy")
	u.createReplica("late", "store", "")
	u.expect("namespace late", good)
}
