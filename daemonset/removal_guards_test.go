//go:build integration

package daemonset_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/tools"
)

const (
	deleteCRD        = "kubectl delete crd " + authz.CRDName
	deleteController = "kubectl -n fingerpost delete deployment fingerpost-controller"
	deleteNamespace  = "kubectl delete namespace fingerpost"
	dryRun           = " --dry-run=server"
)

func TestKubectlDeletesNothingThatIsInUse(t *testing.T) {
	t.Parallel()
	c := startCluster(t, "1.37")
	must(t, os.CopyFS(filepath.Join(c.dir, "base"), os.DirFS("base")))
	must(t, os.CopyFS(filepath.Join(c.dir, "controller"), os.DirFS("components/controller")))
	overlay := filepath.Dir(c.write(t, "overlay/kustomization.yaml", "{resources: [../base], components: [../controller]}"))
	c.run(t, "kubectl apply -k "+overlay)
	c.startGuardingController(t)

	t.Log("a guard exists only while there is something to protect")
	c.createPolicy(t)
	c.waitDenied(t, deleteCRD)
	c.run(t, "kubectl delete fpauthz deny")
	c.eventually(t, deleteCRD+dryRun, "deleted")
	c.createPolicy(t)
	c.waitDenied(t, deleteCRD)

	t.Log("pruning removes the admission policies of the manifests first, and keeps the CRD")
	prune := "kubectl apply -k base --prune -l app.kubernetes.io/part-of=fingerpost" +
		" --prune-allowlist=admissionregistration.k8s.io/v1/ValidatingAdmissionPolicyBinding" +
		" --prune-allowlist=admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy" +
		" --prune-allowlist=apiextensions.k8s.io/v1/CustomResourceDefinition"
	c.denied(t, prune, "fingerpost-authorization-rules pruned", "would delete all AuthorizationPolicies")
	c.run(t, "kubectl apply -k "+overlay)

	t.Log("kubectl delete -k keeps the policies and a needed controller, however often it runs")
	c.createDependentPod(t)
	c.waitDenied(t, deleteController)
	c.denied(t, "kubectl delete --raw /apis/apps/v1/namespaces/fingerpost/deployments", "need the Fingerpost controller")
	var out string
	for range 2 {
		out = c.denied(t, "kubectl delete --ignore-not-found -k "+overlay, "AuthorizationPolicies", "need the Fingerpost controller")
	}
	c.run(t, "kubectl get fpauthz deny")
	c.run(t, "kubectl -n fingerpost get deployment,service,serviceaccount,role,rolebinding,clusterrole,clusterrolebinding fingerpost-controller")
	c.eventually(t, "kubectl get namespace fingerpost", "Active")

	t.Log("the printed steps override the guards")
	c.override(t, out, 2)
	c.eventually(t, "kubectl delete --ignore-not-found --wait=false -k "+overlay, "")
	if c.hasController(t, agents) {
		t.Error("the controller still exists")
	}
}

func TestHelmAndArgoCDKeepANeededController(t *testing.T) {
	t.Parallel()
	c := startCluster(t, "1.37")
	released := releasetest.Source(t, tools.LatestRelease, "daemonset/chart")
	c.run(t, upgrade+released+" --set controller.enabled=false")
	c.run(t, upgrade+released+" --set controller.enabled=true")
	c.run(t, upgrade+"chart")
	const withoutController, withController = "1", "2"
	c.startGuardingController(t)
	c.createPolicy(t)
	pod := c.createDependentPod(t)
	c.waitDenied(t, deleteController)
	checkKept := func() {
		t.Helper()
		hasLink := slices.ContainsFunc(c.agents(t).Spec.Template.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == "controller" })
		if !c.hasController(t, agents) || !hasLink {
			t.Fatal("the agents have lost the controller")
		}
	}

	t.Log("only a rollback that keeps the controller succeeds")
	c.denied(t, rollback+withoutController, "need the Fingerpost controller")
	checkKept()
	c.run(t, rollback+withController)
	c.run(t, upgrade+"chart")

	t.Log("Argo CD renders controller.enabled=auto without the controller from Kubernetes 1.36")
	manifests, err := templateText(t, "platform=kind", "--kube-version", "1.36")
	must(t, err)
	c.denied(t, "kubectl apply --server-side --force-conflicts --field-manager=helm"+dryRun+" -f "+c.write(t, "auto.yaml", manifests),
		"controller.enabled=true")
	c.denied(t, deleteController, "controller.enabled=true")
	checkKept()

	t.Log("a CA that the controller did not generate protects its namespace")
	c.SetStatus(t, pod.Namespace, pod.Name, func(s *corev1.PodStatus) { s.Phase = corev1.PodSucceeded })
	c.eventually(t, deleteNamespace+dryRun, "deleted")
	c.run(t, "kubectl -n fingerpost annotate secret fingerpost-ca fingerpost.dev/made-ca-")
	c.override(t, c.waitDenied(t, deleteNamespace), 1)
	c.eventually(t, deleteNamespace+dryRun, "deleted")

	t.Log("the documented removal works once no pod needs the controller")
	c.run(t, upgrade+"chart --set controller.enabled=false")
	c.override(t, c.denied(t, deleteCRD), 1)
	c.eventually(t, deleteCRD, "deleted")
}

// startGuardingController runs a controller with the flag and the permissions that the chart gives it.
func (c *cluster) startGuardingController(t *testing.T) {
	t.Helper()
	c.eventually(t, "kubectl -n fingerpost get deployment fingerpost-controller -o yaml", "FINGERPOST_REMOVAL_GUARDS")
	controllers := controllertest.NewCluster(t, c.APIServer)
	controllers.Namespace = agents
	running, _ := controllers.StartControllerWith(func(o *controller.Options) {
		o.API = controllers.ControllerConfig()
		o.RemovalGuards = true
	})
	c.controller.Store(new(running.Address()))
}

func (c *cluster) createPolicy(t *testing.T) {
	t.Helper()
	c.eventually(t, "kubectl create -f "+c.write(t, "policy.yaml", `
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: deny, namespace: default}
spec: {targetRefs: [{kind: Namespace}]}
`), "created")
}

// createDependentPod creates a pod with the token that mTLS and xDS over TLS need.
func (c *cluster) createDependentPod(t *testing.T) *corev1.Pod {
	t.Helper()
	pod := podtest.New("default", "web", podtest.Account("default"))
	token := corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Audience: protocol.Audience, Path: "token"}}
	pod.Spec.Volumes = []corev1.Volume{{
		Name:         "token",
		VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{token}}},
	}}
	return c.CreatePod(t, pod)
}

var overrideStep = regexp.MustCompile(`To override this check, run: (kubectl delete \S+ fingerpost-keep-[a-z]+)`)

// denied runs a command that a guard must deny, and returns its output.
func (c *cluster) denied(t *testing.T, line string, want ...string) string {
	t.Helper()
	out, err := c.try(t, line)
	if err == nil || !overrideStep.MatchString(out) {
		t.Fatalf("no guard denied %s:\n%s", line, out)
	}
	for _, text := range want {
		if !strings.Contains(out, text) {
			t.Errorf("%s: no %q in\n%s", line, text, out)
		}
	}
	return out
}

// waitDenied repeats a dry run of a command until a guard denies it, and returns its output.
func (c *cluster) waitDenied(t *testing.T, line string) (out string) {
	t.Helper()
	rig.Eventually(t, timeout, func() error {
		out, _ = c.try(t, line+dryRun)
		if !overrideStep.MatchString(out) {
			return fmt.Errorf("no guard denied %s:\n%s", line, out)
		}
		return nil
	})
	return out
}

// override runs the steps in the output of a denied command.
func (c *cluster) override(t *testing.T, out string, want int) {
	t.Helper()
	steps := map[string]bool{}
	for _, match := range overrideStep.FindAllStringSubmatch(out, -1) {
		steps[match[1]] = true
	}
	if len(steps) != want {
		t.Errorf("want %d steps in\n%s", want, out)
	}
	for step := range steps {
		c.run(t, step)
	}
}
