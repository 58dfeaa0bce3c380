//go:build integration

package daemonset_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// These tests imitate Flux and Argo CD.

// guideValues returns a file with the values of the GitOps guide's HelmRelease or Application, and an image tag.
func (c *cluster) guideValues(t *testing.T, kind, tag string) string {
	guide, err := os.ReadFile("../docs/guides/integrations.md")
	must(t, err)
	block := regexp.MustCompile("(?s)```yaml\n(apiVersion: \\S+\nkind: " + kind + "\n.*?)```").FindSubmatch(guide)[1]
	manifest := strings.NewReplacer("REGISTRY/", "", "TAG", tag).Replace(string(block))
	path := map[string]string{"HelmRelease": "spec.values", "Application": "spec.source.helm.valuesObject"}[kind]
	values, _, err := unstructured.NestedMap(parse(t, []byte(manifest))[0].Object, strings.Split(path, ".")...)
	must(t, err)
	return c.write(t, "values.yaml", text(t, values))
}

func TestLifeWithFlux(t *testing.T) {
	t.Parallel()
	released := releasetest.Source(t, tools.LatestRelease, "daemonset/chart")
	k := newHookKubelet(t, startCluster(t, "1.37"))
	k.helm = "helm-sdk"
	apply := func(chart, tag string) string {
		return "apply fingerpost " + chart + " " + k.guideValues(t, "HelmRelease", tag)
	}
	const remove = "delete fingerpost"

	t.Log("an upgrade, a wrong tag and its correction")
	k.accepted(t, apply(released, "released"))
	k.setAgentsReady(t)
	k.accepted(t, apply("chart", "kind"))
	k.setAgentsReady(t)
	k.refused(t, apply("chart", "typo"), "pre-upgrade hooks failed")
	k.checkShows(t, "cannot run image fingerpost:typo")
	k.accepted(t, apply("chart", "next"))

	t.Log("a blocked removal, and its retry")
	k.checkLeaseRefusesUninstall(t, remove, "spec.uninstall.disableHooks")
	k.accepted(t, remove)
	k.checkNothingIsLeft(t)

	t.Log("removal after a first installation with a wrong tag")
	k.accepted(t, apply("chart", "typo"))
	k.accepted(t, remove)
	k.checkNothingIsLeft(t)
}

func TestLifeWithArgoCD(t *testing.T) {
	t.Parallel()
	released := releasetest.Source(t, tools.LatestRelease, "daemonset/chart")
	k := newHookKubelet(t, startCluster(t, "1.37"))
	k.run(t, "kubectl create namespace "+agents)
	render := func(chart, tag, flags string) application {
		values := k.guideValues(t, "Application", tag)
		manifests := k.run(t, "helm template fingerpost "+chart+" -n fingerpost --kube-version 1.37 -f "+values+flags)
		return application{k, parse(t, []byte(manifests))}
	}
	mustFail := func(err error, want string) {
		t.Helper()
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Fatalf("got the error %v, want %q", err, want)
		}
	}

	t.Log("deletion after a failed first sync")
	mustFail(render("chart", "typo", "").sync(t), "hook failed")
	k.checkShows(t, "image fingerpost:typo does not start")
	must(t, render("chart", "typo", "").runHooks(t, "pre-delete"))

	t.Log("an unsupported sidecar does not fail the first sync, but an upgrade")
	k.run(t, "kubectl create namespace shop")
	old := k.createSidecarPod(t, "old", tooOld, "")
	must(t, render("chart", "kind", "").runHooks(t, "pre-upgrade"))
	must(t, render(released, "released", "").sync(t))
	agent := k.createAgentPod(t, "node")
	mustFail(render("chart", "kind", "").sync(t), "hook failed")
	k.checkShows(t, "kubectl -n shop delete pod old")
	k.Remove(t, old)

	t.Log("an upgrade, a wrong tag and its correction")
	must(t, render("chart", "kind", "").sync(t))
	mustFail(render("chart", "typo", "").sync(t), "hook failed")
	must(t, render("chart", "next", "").sync(t))
	k.Remove(t, agent)

	t.Log("a deletion with the uninstall check waits for a sidecar, and names it")
	pod := k.inject(t, k.Namespace(t), "")
	guarded := render("chart", "next", " --set hooks.uninstallCheck=true")
	var deleting sync.WaitGroup
	var deleteErr error
	deleting.Go(func() { deleteErr = guarded.runHooks(t, "pre-delete") })
	k.eventually(t, "kubectl -n fingerpost get events", pod.Namespace+"/pod/"+pod.Name)
	k.Remove(t, pod)
	deleting.Wait()
	must(t, deleteErr)

	t.Log("deletion after uninstall cluster")
	out, err := exec.CommandContext(t.Context(), harness.Fingerpost(t), "uninstall", "cluster", "--yes", "--skip-nodes",
		"--timeout=1s", "--kubeconfig", k.Kubeconfig).CombinedOutput()
	t.Logf("%v\n%s", err, out) // without Kubernetes' controllers, some deletions never finish
	mustContain(t, string(out), []string{"Remove the Argo CD Application fingerpost first"})
	must(t, render("chart", "next", "").runHooks(t, "pre-delete"))
}

// application has the objects that Argo CD has rendered.
type application struct {
	*hookKubelet
	objects []*unstructured.Unstructured
}

// sync runs the PreSync hooks, which Argo CD also does the first time, and then applies the other objects.
func (a application) sync(t *testing.T) error {
	if err := a.runHooks(t, "pre-upgrade"); err != nil {
		return err
	}
	a.apply(t, "")
	return nil
}

// apply applies the objects of a hook, or with "" all others, and returns them.
func (a application) apply(t *testing.T, hook string) (applied []*unstructured.Unstructured) {
	var documents []string
	for _, o := range a.objects {
		if o.GetAnnotations()["helm.sh/hook"] != hook {
			continue
		}
		applied = append(applied, o)
		id := "fingerpost:" + o.GetKind() + "/" + o.GetName()
		must(t, unstructured.SetNestedField(o.Object, id, "metadata", "annotations", "argocd.argoproj.io/tracking-id"))
		if o.GetKind() != "Job" {
			documents = append(documents, text(t, o.Object))
		}
	}
	if len(documents) > 0 {
		file := a.write(t, "applied.yaml", strings.Join(documents, "---\n"))
		a.run(t, "kubectl apply --server-side --force-conflicts --field-manager=argocd-controller -f "+file)
	}
	return applied
}

// runHooks runs the Jobs of a hook. Argo CD repeats a failed pre-delete hook forever.
func (a application) runHooks(t *testing.T, hook string) error {
	for _, o := range a.apply(t, hook) {
		if o.GetKind() != "Job" {
			continue
		}
		if err := a.runJob(t, typed[batchv1.Job](t, a.objects, "Job/"+o.GetName()).Spec.Template, o.GetName()); err != nil {
			return err
		}
	}
	return nil
}

// runJob stands in for the Job controller, and for the admission plugin that requires a pod's service account.
func (a application) runJob(t *testing.T, template corev1.PodTemplateSpec, name string) error {
	pods := a.Client.CoreV1().Pods(agents)
	a.run(t, "kubectl -n fingerpost delete pods --force -l "+batchv1.JobNameLabel+"="+name)
	if _, err := a.Client.CoreV1().ServiceAccounts(agents).Get(t.Context(), template.Spec.ServiceAccountName, metav1.GetOptions{}); err != nil {
		return fmt.Errorf("hook cannot start: %w", err)
	}
	template.GenerateName = name + "-"
	template.Labels[batchv1.JobNameLabel] = name
	pod, err := pods.Create(t.Context(), &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}, metav1.CreateOptions{})
	if err != nil {
		return fmt.Errorf("hook cannot start: %w", err)
	}
	a.runPod(t, pod)
	pod, err = pods.Get(t.Context(), pod.Name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if pod.Status.Phase != corev1.PodSucceeded {
		return errors.New("hook failed: " + text(t, pod.Status.ContainerStatuses))
	}
	a.Remove(t, pod)
	return nil
}
