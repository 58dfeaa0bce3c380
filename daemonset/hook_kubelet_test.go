//go:build integration

package daemonset_test

import (
	"cmp"
	"fmt"
	"net/http"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// hookKubelet runs the containers of hooks as processes, with the permissions of their pods.
type hookKubelet struct {
	*cluster
	helm     string            // the name of the tool
	programs map[string]string // by image; other images cannot be pulled
	// probes has the status, by node, of the pods that a hook starts. Such a pod on another node fails the test.
	probes map[string]corev1.PodStatus
	logs   sync.Map // of the last pod, by container name
}

// newHookKubelet returns a kubelet whose image fingerpost:released has the latest release.
func newHookKubelet(t *testing.T, c *cluster) *hookKubelet {
	k := &hookKubelet{cluster: c, programs: map[string]string{
		"fingerpost:kind":     harness.Fingerpost(t),
		"fingerpost:next":     harness.Fingerpost(t),
		"fingerpost:released": harness.Release(t, tools.LatestRelease),
	}}
	c.ServeKubelet(t, "node", k.serveLog)
	return k
}

func (k *hookKubelet) serveLog(w http.ResponseWriter, r *http.Request) {
	log, ok := k.logs.Load(path.Base(r.URL.Path))
	if !ok {
		http.Error(w, "the container is waiting to start", http.StatusBadRequest)
		return
	}
	_, _ = w.Write(log.([]byte))
}

// tryHelm runs Helm and its hooks, and returns Helm's output.
func (k *hookKubelet) tryHelm(t *testing.T, args string) (out string, err error) {
	t.Helper()
	k.whileRunning(t, func() { out, err = k.try(t, k.helm+" "+args+" -n "+agents) }, func(pod *corev1.Pod) {
		k.runPod(t, pod)
	})
	return out, err
}

// whileRunning passes each new pod of a hook to start, until run returns.
func (k *hookKubelet) whileRunning(t *testing.T, run func(), start func(*corev1.Pod)) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		run()
	}()
	pending := metav1.ListOptions{LabelSelector: "app.kubernetes.io/name=fingerpost-hook", FieldSelector: "status.phase=Pending"}
	for {
		select {
		case <-done:
			return
		case <-time.After(200 * time.Millisecond):
		}
		list, err := k.Client.CoreV1().Pods(agents).List(t.Context(), pending)
		must(t, err)
		for _, pod := range list.Items {
			if pod.Status.StartTime == nil {
				start(&pod)
			}
		}
	}
}

func (k *hookKubelet) runPod(t *testing.T, pod *corev1.Pod) {
	binding := &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: pod.Name}, Target: corev1.ObjectReference{Name: "node"}}
	must(t, k.Client.CoreV1().Pods(agents).Bind(t.Context(), binding, metav1.CreateOptions{}))
	checkFitsAnywhere(t, pod)
	var statuses []corev1.ContainerStatus
	var runnable []corev1.Container
	for _, c := range pod.Spec.Containers {
		state := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ErrImagePull", Message: "not found"}}
		if k.programs[c.Image] != "" {
			state, runnable = corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}, append(runnable, c)
		}
		statuses = append(statuses, corev1.ContainerStatus{Name: c.Name, Image: c.Image, State: state})
	}
	k.SetStatus(t, agents, pod.Name, func(s *corev1.PodStatus) { s.StartTime, s.ContainerStatuses = new(metav1.Now()), statuses })

	k.logs.Clear()
	phase := corev1.PodSucceeded
	kubeconfig := k.kubeconfigOf(t, cmp.Or(pod.Spec.ServiceAccountName, "default"))
	fields := map[string]string{"spec.nodeName": "node", "metadata.namespace": agents, "metadata.name": pod.Name}
	for _, c := range runnable {
		if c.Name == "report" || c.Name == "sidecars" || c.Name == "mtls-nodes" {
			if strings.Join(c.Args, " ") != "version" {
				t.Fatalf("an earlier release's image would reject %v", c.Args)
			}
		} else if c.Args[0] != "helm-hook" && c.Args[1] != "--dry-run" {
			t.Fatalf("container %s would start a component: %v", c.Name, c.Args)
		}
		cmd := exec.CommandContext(t.Context(), k.programs[c.Image], c.Args...)
		cmd.Env = []string{"KUBECONFIG=" + kubeconfig}
		for _, e := range c.Env {
			if e.ValueFrom != nil && e.ValueFrom.FieldRef != nil {
				e.Value = fields[e.ValueFrom.FieldRef.FieldPath]
			}
			cmd.Env = append(cmd.Env, e.Name+"="+e.Value)
		}
		k.whileRunning(t, func() {
			log, err := cmd.CombinedOutput()
			k.logs.Store(c.Name, log)
			if err != nil {
				phase = corev1.PodFailed
				i := slices.IndexFunc(statuses, func(s corev1.ContainerStatus) bool { return s.Name == c.Name })
				statuses[i].State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 1, Message: string(log)}}
			}
		}, func(probe *corev1.Pod) { k.runProbe(t, probe, c.Image) })
	}
	isStuck := len(runnable) < len(statuses)
	if isStuck {
		phase = corev1.PodFailed // at its deadline
	}
	pod = k.SetStatus(t, agents, pod.Name, func(s *corev1.PodStatus) { s.Phase, s.ContainerStatuses = phase, statuses })
	// Without a cluster, the chart knows no working image that could end the pod early.
	isOfJob := pod.Labels[batchv1.JobNameLabel] != ""
	if deadline := *pod.Spec.ActiveDeadlineSeconds; isStuck && !isOfJob && deadline > 1 {
		t.Errorf("the pod would stay pending for %d s", deadline)
	}
}

func (k *hookKubelet) runProbe(t *testing.T, pod *corev1.Pod, image string) {
	checkFitsAnywhere(t, pod)
	status, isExpected := k.probes[pod.Spec.NodeName]
	if c := pod.Spec.Containers[0]; !isExpected || c.Image != image || len(c.Env) > 0 {
		t.Fatalf("the hook started a pod with %s and %v on node %s", c.Image, c.Env, pod.Spec.NodeName)
	}
	status.StartTime, status.QOSClass = new(metav1.Now()), pod.Status.QOSClass
	k.SetStatus(t, agents, pod.Name, func(s *corev1.PodStatus) { *s = status })
}

func checkFitsAnywhere(t *testing.T, pod *corev1.Pod) {
	for _, c := range pod.Spec.Containers {
		if r := c.Resources.Requests; !r.Cpu().IsZero() || !r.Memory().IsZero() || pod.Spec.PriorityClassName != "" {
			t.Errorf("container %s would not fit on a full node, or preempt pods: %v", c.Name, r)
		}
	}
}

// kubeconfigOf returns a kubeconfig file for a service account of the agents' namespace.
func (c *cluster) kubeconfigOf(t *testing.T, account string) string {
	config, err := clientcmd.LoadFromFile(c.Kubeconfig)
	must(t, err)
	for _, user := range config.AuthInfos {
		user.Impersonate = fmt.Sprintf("system:serviceaccount:%s:%s", agents, account)
	}
	file := filepath.Join(t.TempDir(), "kubeconfig")
	must(t, clientcmd.WriteToFile(*config, file))
	return file
}
