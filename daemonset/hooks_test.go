//go:build integration

package daemonset_test

import (
	"cmp"
	"fmt"
	"net/http"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/fingerpost/fingerpost/test/harness"
)

// checkHooks runs the hooks' containers as processes, with the permissions of their pods.
func checkHooks(t *testing.T, c *cluster) {
	const change = "helm upgrade fingerpost chart -n fingerpost --reuse-values --set "
	const remove = "helm uninstall fingerpost -n fingerpost"
	k := &hookKubelet{cluster: c, program: harness.Fingerpost(t)}
	c.ServeKubelet(t, "node", k.serveLog)
	refused := func(line, want string) string {
		t.Helper()
		logs, err := k.helm(t, line)
		t.Log(logs)
		if err == nil || !strings.Contains(logs, want) {
			t.Fatalf("%s: %v; want a failure with %q in\n%s", line, err, want, logs)
		}
		if set, err := c.Client.AppsV1().DaemonSets(agents).Get(t.Context(), agents, metav1.GetOptions{}); err != nil || set.Generation != 1 {
			t.Fatalf("%s changed the agents: %v", line, err)
		}
		return logs
	}
	accepted := func(line string) {
		t.Helper()
		if logs, err := k.helm(t, line); err != nil {
			t.Fatalf("%v\n%s", err, logs)
		}
	}
	c.run(t, upgrade+"chart --set controller.enabled=true")
	pod := c.inject(t, c.Namespace(t), "")
	logs := refused(remove, pod.Namespace+"/pod/"+pod.Name)
	c.run(t, regexp.MustCompile(`helm rollback [\w -]*`).FindString(logs))

	logs = refused(change+"agent.args={--locality=nearby},controller.certificateLifetime=1s", "invalid --locality")
	if !strings.Contains(logs, "invalid --certificate-lifetime") {
		t.Errorf("the controller's settings were not checked:\n%s", logs)
	}

	t.Log("the image of ready agents reports why the new image does not start")
	sets := c.Client.AppsV1().DaemonSets(agents)
	set, err := sets.Get(t.Context(), agents, metav1.GetOptions{})
	must(t, err)
	set.Status = appsv1.DaemonSetStatus{ObservedGeneration: 1, DesiredNumberScheduled: 1, UpdatedNumberScheduled: 1, NumberReady: 1}
	_, err = sets.UpdateStatus(t.Context(), set, metav1.UpdateOptions{})
	must(t, err)
	refused(change+"image.tag=typo", "cannot run image fingerpost:typo")
	accepted(change + "agent.args={--locality=zone}")

	c.run(t, "kubectl delete pods -A -l fingerpost.dev/inject=envoy --wait=false")
	c.CreatePod(t, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: agents, Name: "agent"}, Spec: set.Spec.Template.Spec})
	accepted(remove)
	if left := c.run(t, "kubectl get pods,serviceaccounts,roles,rolebindings -o name -n "+agents); strings.Contains(left, "-check") {
		t.Errorf("the hooks left objects:\n%s", left)
	}
}

// hookKubelet runs the pods of hooks. It has only the image fingerpost:kind.
type hookKubelet struct {
	*cluster
	program string
	logs    sync.Map // of the last pod, by container name
}

func (k *hookKubelet) serveLog(w http.ResponseWriter, r *http.Request) {
	log, ok := k.logs.Load(path.Base(r.URL.Path))
	if !ok {
		http.Error(w, "the container is waiting to start", http.StatusBadRequest)
		return
	}
	_, _ = w.Write(log.([]byte))
}

// helm runs a Helm command that has one hook, and returns Helm's output.
func (k *hookKubelet) helm(t *testing.T, line string) (string, error) {
	t.Helper()
	var out string
	done := make(chan error, 1)
	go func() {
		var err error
		out, err = k.try(t, line)
		done <- err
	}()
	pending := metav1.ListOptions{LabelSelector: "app.kubernetes.io/name=fingerpost-hook", FieldSelector: "status.phase=Pending"}
	for {
		select {
		case err := <-done:
			t.Fatalf("%s ran no hook: %v", line, err)
		case <-time.After(100 * time.Millisecond):
		}
		list, err := k.Client.CoreV1().Pods(agents).List(t.Context(), pending)
		must(t, err)
		if len(list.Items) > 0 {
			k.runPod(t, &list.Items[0])
			err := <-done
			return out, err
		}
	}
}

func (k *hookKubelet) runPod(t *testing.T, pod *corev1.Pod) {
	binding := &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: pod.Name}, Target: corev1.ObjectReference{Name: "node"}}
	must(t, k.Client.CoreV1().Pods(agents).Bind(t.Context(), binding, metav1.CreateOptions{}))
	var statuses []corev1.ContainerStatus
	var runnable []corev1.Container
	for _, c := range pod.Spec.Containers {
		if r := c.Resources.Requests; !r.Cpu().IsZero() || !r.Memory().IsZero() || pod.Spec.PriorityClassName != "" {
			t.Errorf("container %s would not fit on a full node, or preempt pods: %v", c.Name, r)
		}
		state := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ErrImagePull"}}
		if c.Image == "fingerpost:kind" {
			state, runnable = corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}, append(runnable, c)
		}
		statuses = append(statuses, corev1.ContainerStatus{Name: c.Name, Image: c.Image, State: state})
	}
	k.SetStatus(t, agents, pod.Name, func(s *corev1.PodStatus) { s.ContainerStatuses = statuses })

	config, err := clientcmd.LoadFromFile(k.Kubeconfig)
	must(t, err)
	for _, user := range config.AuthInfos {
		user.Impersonate = fmt.Sprintf("system:serviceaccount:%s:%s", agents, cmp.Or(pod.Spec.ServiceAccountName, "default"))
	}
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	must(t, clientcmd.WriteToFile(*config, kubeconfig))

	k.logs.Clear()
	phase := corev1.PodSucceeded
	fields := map[string]string{"NODE_NAME": "node", "POD_NAMESPACE": agents, "POD_NAME": pod.Name}
	for _, c := range runnable {
		if c.Name == "report" {
			if strings.Join(c.Args, " ") != "version" {
				t.Fatalf("an earlier release's image would reject %v", c.Args)
			}
		} else if c.Args[0] != "helm-hook" && c.Args[1] != "--dry-run" {
			t.Fatalf("container %s would start a component: %v", c.Name, c.Args)
		}
		cmd := exec.CommandContext(t.Context(), k.program, c.Args...)
		cmd.Env = []string{"KUBECONFIG=" + kubeconfig}
		for _, e := range c.Env {
			cmd.Env = append(cmd.Env, e.Name+"="+cmp.Or(e.Value, fields[e.Name]))
		}
		log, err := cmd.CombinedOutput()
		k.logs.Store(c.Name, log)
		if err != nil {
			phase = corev1.PodFailed
		}
	}
	pod = k.SetStatus(t, agents, pod.Name, func(s *corev1.PodStatus) { s.Phase = phase })
	if deadline := *pod.Spec.ActiveDeadlineSeconds; len(runnable) < len(statuses) && deadline > 1 {
		t.Errorf("the pod would stay pending for %d s", deadline)
	}
}

func TestValuesDisableEachHook(t *testing.T) {
	for value, want := range map[string]string{
		"hooks.upgradeCheck":   "Pod/fingerpost-uninstall-check",
		"hooks.uninstallCheck": "Pod/fingerpost-upgrade-check",
	} {
		const more = ",image.pullSecrets={registry},agent.resources.limits=null,"
		out, err := templateText(t, everything+more+value+"=false", "--no-hooks=false")
		must(t, err)
		pod := typed[corev1.Pod](t, parse(t, []byte(out)), want)
		if n := strings.Count(out, "helm.sh/hook:"); n != 1 || len(pod.Spec.ImagePullSecrets) != 1 {
			t.Errorf("%s=false renders %d hooks, and the pull secrets %v", value, n, pod.Spec.ImagePullSecrets)
		}
		if pod.Labels["app.kubernetes.io/part-of"] != "fingerpost" {
			t.Errorf("uninstall cluster would not find %s by its labels %v", want, pod.Labels)
		}
	}
}
