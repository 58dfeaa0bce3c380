//go:build integration

package daemonset_test

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/tools"
)

const tooOld = bootstrapversion.Oldest - 1

func TestUpgradeStopsAtUnsupportedSidecars(t *testing.T) {
	t.Parallel()
	k := newHookKubelet(t, startCluster(t, "1.37"))
	k.helm = "helm"
	k.run(t, "kubectl create namespace shop")
	k.createSidecarPod(t, "oldest-supported", bootstrapversion.Oldest, "")
	finished := k.createSidecarPod(t, "finished", tooOld, "")
	k.SetStatus(t, "shop", finished.Name, func(s *corev1.PodStatus) { s.Phase = corev1.PodSucceeded })
	old, remedies := k.createOldWorkloads(t)

	t.Log("an installation without mTLS does not depend on the sidecars")
	released := releasetest.Source(t, tools.LatestRelease, "daemonset/chart")
	k.accepted(t, "install fingerpost "+released+" --create-namespace --set platform=kind,image.tag=released")
	k.createAgentPod(t, "node")

	t.Log("the upgrade names each workload with its remedy")
	k.refused(t, changeValues+"image.tag=next", "nothing was changed: pods of shop/", "shop/deployment/web: restart it")
	log := k.run(t, "kubectl -n fingerpost logs fingerpost-upgrade-check -c sidecars")
	mustContain(t, log, remedies)
	if lines := strings.Count(log, "\n"); lines != len(remedies)+1 {
		t.Errorf("got %d lines, want one for each of %d workloads, and a summary:\n%s", lines, len(remedies), log)
	}
	k.checkShows(t, "older than bootstrap version 5", "kubectl -n fingerpost logs fingerpost-upgrade-check -c sidecars")

	t.Log("the image of the latest release still supports these sidecars")
	k.accepted(t, changeValues+"image.tag=released")

	t.Log("the upgrade succeeds once the pods are replaced")
	for _, pod := range old {
		k.Remove(t, pod)
	}
	k.accepted(t, changeValues+"image.tag=next")
	k.accepted(t, removeChart)
	k.checkNothingIsLeft(t)
}

func TestUpgradeCheckWithoutMTLSOnlyReadsPodsAndWorkloads(t *testing.T) {
	out, err := templateText(t, "platform=kind,controller.enabled=false", "--no-hooks=false")
	must(t, err)
	rendered := parse(t, []byte(out))
	rules := slices.Concat(
		typed[rbacv1.Role](t, rendered, "Role/fingerpost-upgrade-check").Rules,
		typed[rbacv1.ClusterRole](t, rendered, "ClusterRole/fingerpost-upgrade-check").Rules,
	)
	var got []string
	for _, rule := range rules {
		got = append(got, fmt.Sprint(rule.Verbs, rule.Resources, rule.ResourceNames))
	}
	want := []string{
		"[get patch] [pods] [fingerpost-upgrade-check]",
		"[list] [pods nodes] []",
		"[list] [services] []",
		"[list] [grpcroutes httproutes] []",
		"[get] [daemonsets deployments replicasets statefulsets] []",
		"[get] [jobs] []",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the rules %q, want %q", got, want)
	}
}

// createOldWorkloads creates workloads of every kind with pods whose sidecars are too old. It returns the pods, and
// the line that the upgrade check must print for each workload.
func (c *cluster) createOldWorkloads(t *testing.T) (pods []*corev1.Pod, remedies []string) {
	const injectAgain = "inject the original manifest again with `kubectl fingerpost inject -f FILE | kubectl apply -f -`"
	labels := map[string]string{"app": "a"}
	selector := &metav1.LabelSelector{MatchLabels: labels}
	plain := corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: labels},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Image: "app"}}},
	}
	injected := corev1.PodTemplateSpec{ObjectMeta: plain.ObjectMeta, Spec: injectedSpec(t, tooOld)}
	injectedOnce := *injected.DeepCopy()
	injectedOnce.Spec.RestartPolicy = corev1.RestartPolicyNever
	onDelete := appsv1.StatefulSetUpdateStrategy{Type: appsv1.OnDeleteStatefulSetStrategyType}

	for _, w := range []struct {
		path   string // of the object's collection; empty if there is no object
		object runtime.Object
		owner  string // KIND/NAME of the pods' controller
		pods   []string
		remedy string
	}{{
		path:   "apps/v1/namespaces/shop/deployments",
		object: &appsv1.Deployment{Name: "web", Spec: appsv1.DeploymentSpec{Selector: selector, Template: plain}},
		owner:  "ReplicaSet/web-hash",
		pods:   []string{"web-hash-a", "web-hash-b"},
		remedy: "shop/deployment/web: restart it with `kubectl -n shop rollout restart deployment/web`.\n",
	}, {
		path:   "apps/v1/namespaces/shop/deployments",
		object: &appsv1.Deployment{Name: "paused", Spec: appsv1.DeploymentSpec{Selector: selector, Template: plain, Paused: true}},
		owner:  "ReplicaSet/paused-hash",
		pods:   []string{"paused-hash-a"},
		remedy: "shop/deployment/paused: resume it with `kubectl -n shop rollout resume deployment/paused`, and restart it",
	}, {
		path:   "apps/v1/namespaces/shop/daemonsets",
		object: &appsv1.DaemonSet{Name: "logs", Spec: appsv1.DaemonSetSpec{Selector: selector, Template: injected}},
		owner:  "DaemonSet/logs",
		pods:   []string{"logs-a"},
		remedy: "shop/daemonset/logs: the sidecar is in its pod template: " + injectAgain + ".\n",
	}, {
		path: "apps/v1/namespaces/shop/statefulsets",
		object: &appsv1.StatefulSet{
			Name: "db",
			Spec: appsv1.StatefulSetSpec{Selector: selector, Template: plain, UpdateStrategy: onDelete},
		},
		owner: "StatefulSet/db",
		pods:  []string{"db-0", "db-1"},
		remedy: "shop/statefulset/db: delete its pods one at a time, and wait for each replacement: " +
			"`kubectl -n shop delete pod db-0`, `kubectl -n shop delete pod db-1`.\n",
	}, {
		path:   "apps/v1/namespaces/shop/replicasets",
		object: &appsv1.ReplicaSet{Name: "set", Spec: appsv1.ReplicaSetSpec{Selector: selector, Template: injected}},
		owner:  "ReplicaSet/set",
		pods:   []string{"set-a"},
		remedy: "shop/replicaset/set: the sidecar is in its pod template: " + injectAgain + ", then delete its pods",
	}, {
		path: "batch/v1/namespaces/shop/jobs",
		object: &batchv1.Job{
			Name:            "report-1",
			OwnerReferences: controlledBy("CronJob/report"),
			Spec:            batchv1.JobSpec{Template: injectedOnce},
		},
		owner: "Job/report-1",
		pods:  []string{"report-1-a"},
		remedy: "shop/job/report-1: wait until it has finished, or end it with `kubectl -n shop delete job report-1`; " +
			"the sidecar is in the pod template of cronjob/report, so before the next run, " + injectAgain + ".\n",
	}, {
		owner: "CloneSet/other",
		pods:  []string{"other-a"},
		remedy: "shop/cloneset/other: delete its pods one at a time, and wait for each replacement: " +
			"`kubectl -n shop delete pod other-a`; if its pod template contains the sidecar, first " + injectAgain + ".\n",
	}, {
		pods:   []string{"bare"},
		remedy: "shop/pod/bare: no controller replaces this pod: delete it with `kubectl -n shop delete pod bare`, and create it again",
	}} {
		if w.object != nil {
			request := c.Client.AppsV1().RESTClient().Post().AbsPath("/apis", w.path)
			body, err := json.Marshal(w.object)
			must(t, err)
			must(t, request.SetHeader("Content-Type", "application/json").Body(body).Do(t.Context()).Error())
		}
		for _, name := range w.pods {
			pods = append(pods, c.createSidecarPod(t, name, tooOld, w.owner))
		}
		remedies = append(remedies, w.remedy)
	}
	return pods, remedies
}

// createSidecarPod creates a running pod in the namespace shop. owner is the KIND/NAME of its controller, or empty.
func (c *cluster) createSidecarPod(t *testing.T, name string, version int, owner string) *corev1.Pod {
	pod := &corev1.Pod{Namespace: "shop", Name: name, OwnerReferences: controlledBy(owner), Spec: injectedSpec(t, version)}
	if strings.HasSuffix(owner, "-hash") {
		pod.Labels = map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: "hash"}
	}
	c.CreatePod(t, pod)
	return c.SetStatus(t, "shop", name, func(s *corev1.PodStatus) { s.Phase = corev1.PodRunning })
}

func controlledBy(owner string) []metav1.OwnerReference {
	kind, name, ok := strings.Cut(owner, "/")
	if !ok {
		return nil
	}
	apiVersion := "apps/v1"
	if strings.HasSuffix(kind, "Job") {
		apiVersion = "batch/v1"
	}
	return []metav1.OwnerReference{{APIVersion: apiVersion, Kind: kind, Name: name, UID: "uid", Controller: new(true)}}
}

// injectedSpec returns a pod with today's sidecar, but another bootstrap version.
func injectedSpec(t *testing.T, version int) corev1.PodSpec {
	manifest, err := os.ReadFile("injection/testdata/injected/json.json")
	must(t, err)
	spec := typed[corev1.Pod](t, parse(t, manifest), "Pod/j").Spec
	inBootstrap := func(version int) string { return fmt.Sprintf(`"%s":"%d"`, bootstrapversion.MetadataKey, version) }
	args := spec.InitContainers[0].Args
	args[1] = strings.Replace(args[1], inBootstrap(bootstrapversion.Latest), inBootstrap(version), 1)
	return spec
}
