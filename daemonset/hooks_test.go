//go:build integration

package daemonset_test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/startuptaint"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// Arguments for [hookKubelet.tryHelm].
const (
	firstInstall = " fingerpost chart --create-namespace --set platform=kind"
	changeValues = "upgrade fingerpost chart --reuse-values --set hooks.printLogs=true,"
	removeChart  = "uninstall fingerpost"

	uninstallCheck = "fingerpost-uninstall-check"
)

// checkHooks runs Helm with hooks. latest is the chart of the latest release.
func checkHooks(t *testing.T, c *cluster, latest string) {
	k := newHookKubelet(t, c)
	c.run(t, "kubectl delete pods -A -l fingerpost.dev/inject=envoy --wait=false")
	for _, k.helm = range []string{"helm3", "helm"} {
		t.Run(k.helm, func(t *testing.T) {
			k.recoverFromWrongTag(t)
			k.checkUninstall(t)
			k.checkNothingIsLeft(t)
		})
	}
	t.Run("from the latest release", func(t *testing.T) {
		k.accepted(t, "install fingerpost "+latest+" --create-namespace --set platform=kind,image.tag=released,controller.enabled=true")
		k.checkFailedUpgrades(t)
		k.checkLeaseRefusesUninstall(t, removeChart, "--no-hooks")
		k.checkNodesWithMTLSPods(t)
		k.accepted(t, removeChart)
		k.checkNothingIsLeft(t)
	})
}

// recoverFromWrongTag ends with a working release.
func (k *hookKubelet) recoverFromWrongTag(t *testing.T) {
	// Each installation also shows that the step before it has freed the release's name.
	failInstall := func(flags string) {
		t.Helper()
		out, err := k.tryHelm(t, "install"+firstInstall+",image.tag=typo "+flags)
		if err == nil || !strings.Contains(out, "deadline") {
			t.Fatalf("install %s did not time out: %v\n%s", flags, err, out)
		}
	}
	failInstall("--atomic --timeout 15s") // the timeout also applies to the removal
	failInstall("--wait --timeout 1s")
	k.accepted(t, removeChart)
	failInstall("--wait --timeout 1s")
	k.accepted(t, "upgrade --install"+firstInstall)
	if image := k.agents(t).Spec.Template.Spec.Containers[0].Image; image != "fingerpost:kind" {
		t.Fatalf("the agents have the image %s", image)
	}
}

// checkUninstall removes a release without a controller, after two refusals.
func (k *hookKubelet) checkUninstall(t *testing.T) {
	defer k.Remove(t, k.createAgentPod(t, "node"))
	agent := k.startAgent(t, harness.Fingerpost(t))
	first := k.inject(t, k.Namespace(t), "")
	k.waitForDependent(t, first)
	k.refused(t, removeChart, first.Namespace+"/pod/"+first.Name, "uninstall cluster", "--no-hooks")

	second := k.inject(t, k.Namespace(t), "")
	k.Remove(t, first)
	k.waitForDependent(t, second)

	t.Log("a refusal does not block upgrades, and an upgrade that stops all agents does not lift it")
	k.accepted(t, changeValues+"image.tag=typo --no-hooks")
	agent.Stop(10 * time.Second)
	k.refused(t, removeChart, second.Namespace+"/pod/"+second.Name)
	for _, controller := range []string{"generic-garbage-collector", "namespace-controller"} {
		k.run(t, "kubectl delete lease "+uninstallCheck+" --dry-run=server -n fingerpost --as system:serviceaccount:kube-system:"+controller)
	}

	agent = k.startAgent(t, harness.Fingerpost(t))
	k.SetStatus(t, second.Namespace, second.Name, func(s *corev1.PodStatus) { s.Phase = corev1.PodSucceeded })
	k.waitForNoDependents(t)
	k.accepted(t, removeChart)
	agent.Stop(10 * time.Second)
}

// checkFailedUpgrades leaves the released agents ready, and the last revision failed.
func (k *hookKubelet) checkFailedUpgrades(t *testing.T) {
	k.refused(t, changeValues+"image.tag=next,agent.args={--locality=nearby},controller.certificateLifetime=1s",
		"invalid --locality", "invalid --certificate-lifetime")

	t.Log("by default, only check shows the reason")
	const withoutLogs = "upgrade fingerpost chart --reuse-values --set image.tag=next,agent.args={--locality=afar}"
	k.refused(t, withoutLogs, "fingerpost-upgrade-check")
	k.checkShows(t, "invalid --locality", "afar")

	t.Log("the image of ready agents reports why the new image does not start")
	k.setAgentsReady(t)
	k.refused(t, changeValues+"image.tag=typo", "cannot run image fingerpost:typo")
}

func (c *cluster) setAgentsReady(t *testing.T) {
	set := c.agents(t)
	set.Status = appsv1.DaemonSetStatus{ObservedGeneration: set.Generation, DesiredNumberScheduled: 1, UpdatedNumberScheduled: 1, NumberReady: 1}
	_, err := c.Client.AppsV1().DaemonSets(agents).UpdateStatus(t.Context(), set, metav1.UpdateOptions{})
	must(t, err)
}

// checkShows checks the output of fingerpost check, which fails here because no pod runs.
func (c *cluster) checkShows(t *testing.T, want ...string) {
	t.Helper()
	report, _ := exec.CommandContext(t.Context(), harness.Fingerpost(t), "check", "--kubeconfig", c.Kubeconfig, "-o", "json").Output()
	mustContain(t, string(report), want)
}

// checkLeaseRefusesUninstall runs a command that removes the release while a pod has a sidecar.
func (k *hookKubelet) checkLeaseRefusesUninstall(t *testing.T, remove, override string) {
	defer k.Remove(t, k.createAgentPod(t, "node"))
	agent := k.startAgent(t, k.programs[k.agents(t).Spec.Template.Spec.Containers[0].Image])
	pod := k.inject(t, k.Namespace(t), "")
	defer k.Remove(t, pod)
	k.waitForDependent(t, pod)
	k.refused(t, remove, pod.Namespace+"/pod/"+pod.Name, "nothing was removed", override)

	k.SetStatus(t, pod.Namespace, pod.Name, func(s *corev1.PodStatus) { s.Phase = corev1.PodSucceeded })
	k.waitForNoDependents(t)
	agent.Stop(10 * time.Second)
}

func (k *hookKubelet) checkNodesWithMTLSPods(t *testing.T) {
	namespace := k.Namespace(t)
	for _, name := range []string{"healthy", "blocked", "full", "down", "plaintext"} {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		if name != "down" {
			node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		}
		_, err := k.Client.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{})
		must(t, err)
		defer func() { must(t, k.Client.CoreV1().Nodes().Delete(t.Context(), name, metav1.DeleteOptions{})) }()
		defer k.Remove(t, k.createAgentPod(t, name))
		sidecar := corev1.Container{Name: "sidecar"}
		if name != "plaintext" {
			sidecar.Ports = []corev1.ContainerPort{{Name: mtls.PortName, ContainerPort: mtls.Port}}
		}
		defer k.Remove(t, k.CreatePod(t, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
			Spec:       corev1.PodSpec{NodeName: name, Containers: []corev1.Container{sidecar}},
		}))
	}
	denied := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ErrImagePull", Message: "403"}}
	k.probes = map[string]corev1.PodStatus{
		"healthy": {Phase: corev1.PodSucceeded},
		"full":    {Phase: corev1.PodFailed, Reason: "OutOfpods"},
		"blocked": {Phase: corev1.PodPending, ContainerStatuses: []corev1.ContainerStatus{{Name: "mtls-nodes", State: denied}}},
	}
	defer func() { k.probes = nil }()
	for _, k.helm = range []string{"helm3", "helm"} {
		k.refused(t, changeValues+"image.tag=next", "cannot run image fingerpost:next on node blocked", "ErrImagePull: 403")
	}
	t.Log("a pull that never ends is a failure")
	k.probes["blocked"] = corev1.PodStatus{Phase: corev1.PodPending}
	k.refused(t, changeValues+"image.tag=next,hooks.timeoutSeconds=20", "on node blocked", "did not start within")

	k.probes["blocked"] = k.probes["healthy"]
	k.accepted(t, changeValues+"image.tag=next,agent.args={--locality=zone}", "not checked on node down", "not checked on node full")
}

func (k *hookKubelet) checkNothingIsLeft(t *testing.T) {
	const kinds = "pods,serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings,leases"
	for name := range strings.Lines(k.run(t, "kubectl get -o name -n fingerpost "+kinds)) {
		if strings.Contains(name, "-check") {
			t.Errorf("the hooks left %s", name)
		}
	}
}

func (k *hookKubelet) accepted(t *testing.T, args string, want ...string) {
	t.Helper()
	out, err := k.tryHelm(t, args)
	must(t, err)
	mustContain(t, out, want)
}

func (k *hookKubelet) refused(t *testing.T, args string, want ...string) {
	t.Helper()
	before := k.agents(t)
	out, err := k.tryHelm(t, args)
	t.Log(out)
	if err == nil || k.agents(t).Generation != before.Generation {
		t.Fatalf("%s succeeded, or changed the agents: %v", args, err)
	}
	mustContain(t, out, want)
}

func mustContain(t *testing.T, out string, want []string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(out, text) {
			t.Fatalf("no %q in\n%s", text, out)
		}
	}
}

func (c *cluster) agents(t *testing.T) *appsv1.DaemonSet {
	t.Helper()
	set, err := c.Client.AppsV1().DaemonSets(agents).Get(t.Context(), agents, metav1.GetOptions{})
	must(t, err)
	return set
}

func (c *cluster) createAgentPod(t *testing.T, node string) *corev1.Pod {
	template := c.agents(t).Spec.Template
	template.Namespace, template.Name, template.Spec.NodeName = agents, "agent-"+node, node
	return c.CreatePod(t, &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec})
}

// startAgent runs an agent with the permissions that the chart gives it. It wins the election immediately.
func (c *cluster) startAgent(t *testing.T, program string) *rig.Command {
	c.run(t, "kubectl delete lease --ignore-not-found -n fingerpost "+reports)
	cmd := exec.Command(program, rig.TempSockets(t).TestAgentArgs(
		"--kubeconfig="+c.kubeconfigOf(t, "fingerpost"), "--node-name=node", "--identity=false", "--observe=false")...)
	cmd.Env = append(os.Environ(), "POD_NAMESPACE="+agents, "POD_NAME=agent-node")
	return rig.LaunchForTest(t, "agent", cmd, nil)
}

// waitForDependent waits until the Lease cannot be deleted because of only that pod.
func (c *cluster) waitForDependent(t *testing.T, pod *corev1.Pod) {
	t.Helper()
	rig.Eventually(t, timeout, func() error {
		dryRun := metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}}
		err := c.Client.CoordinationV1().Leases(agents).Delete(t.Context(), uninstallCheck, dryRun)
		if !strings.Contains(fmt.Sprint(err), "pods of "+pod.Namespace+"/pod/"+pod.Name+".") {
			return fmt.Errorf("deleting the Lease: %v", err)
		}
		return nil
	})
}

func (c *cluster) waitForNoDependents(t *testing.T) {
	t.Helper()
	rig.Until(t, timeout, "the agent deletes the Lease", func() bool {
		_, err := c.Client.CoordinationV1().Leases(agents).Get(t.Context(), uninstallCheck, metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})
}

func TestEachHookOfArgoCDStartsOnNewNodesHasADeadlineAndCanBeDisabled(t *testing.T) {
	for disabled, other := range map[string]string{"upgrade": "uninstall", "uninstall": "upgrade"} {
		const more = ",image.pullSecrets={registry},agent.resources.limits=null,"
		out, err := templateText(t, everything+more+"hooks."+other+"Check=true,hooks."+disabled+"Check=false", "--no-hooks=false")
		must(t, err)
		if strings.Contains(out, "fingerpost-"+disabled+"-check") {
			t.Errorf("the disabled %s check is rendered", disabled)
		}
		job := typed[batchv1.Job](t, parse(t, []byte(out)), "Job/fingerpost-"+other+"-check")
		pod := job.Spec.Template.Spec
		if len(pod.ImagePullSecrets) != 1 || *job.Spec.ActiveDeadlineSeconds != 240 || *job.Spec.BackoffLimit != 0 {
			t.Errorf("%s lacks the pull secret or a limit:\n%s", job.Name, text(t, job.Spec))
		}
		if job.Labels["app.kubernetes.io/part-of"] != "fingerpost" {
			t.Errorf("uninstall cluster would not find %s by its labels %v", job.Name, job.Labels)
		}
		for _, key := range []string{startuptaint.Key, startuptaint.AutoscalerKey} {
			if !slices.Contains(pod.Tolerations, corev1.Toleration{Key: key, Operator: corev1.TolerationOpExists}) {
				t.Errorf("%s does not tolerate %s", job.Name, key)
			}
		}
	}
}
