//go:build integration

package preflight_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/test/harness"
)

// During an upgrade, a node has both the old, ready agent and the new agent that crashes on startup.
func TestCrashingAgentIsReported(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	kubelet := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("previous") != "true" || r.FormValue("tailLines") != "1" {
			http.Error(w, "want the log of the previous container", http.StatusBadRequest)
			return
		}
		fmt.Fprintln(w, `fingerpost: FINGERPOST_LOCALITY="zoen": must be even, zone or node`)
	}))
	t.Cleanup(kubelet.Close)
	node := newNode("worker", nil, "", "v1.36.1")
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "127.0.0.1"}}
	node.Status.DaemonEndpoints.KubeletEndpoint.Port = int32(kubelet.Listener.Addr().(*net.TCPAddr).Port)
	if _, err := s.Client.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Client.CoreV1().Nodes().Delete(context.Background(), node.Name, metav1.DeleteOptions{}) })
	create := func(name string) *corev1.Pod {
		return s.CreatePod(t, podtest.NewAgent(ns, name, node.Name))
	}
	s.SetReady(t, create("old"), true)
	create("new") // its container has not started yet
	const about = "pods that do not start"
	for _, f := range check(t, s.Config, ns).Findings {
		if f.About == about {
			t.Errorf("a pod that is still starting: %+v", f)
		}
	}
	ended := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 2}}
	for want, state := range map[string]corev1.ContainerState{
		"is in CrashLoopBackOff, exited with code 2": {Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
		"exited with code 2 and was restarted":       {Running: &corev1.ContainerStateRunning{}},
	} {
		s.SetStatus(t, ns, "new", func(status *corev1.PodStatus) {
			status.ContainerStatuses = []corev1.ContainerStatus{{Name: "agent", State: state, LastTerminationState: ended}}
		})
		r := check(t, s.Config, ns)
		checkFinding(t, r, "agents", preflight.Good, "all 1 nodes")
		checkFinding(t, r, about, preflight.Missing, "pod new on node worker failed to start: container agent "+want, `Last log line: fingerpost: FINGERPOST_LOCALITY="zoen": must be even, zone or node`)
	}
	s.SetStatus(t, ns, "new", func(status *corev1.PodStatus) {
		status.Phase = corev1.PodFailed
		status.Reason = "Evicted"
		status.ContainerStatuses = []corev1.ContainerStatus{{Name: "agent", State: ended}}
	})
	checkNoFinding(t, check(t, s.Config, ns), about)
}

func TestVariablesWithoutEffectAreReported(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	labels := map[string]string{"app.kubernetes.io/name": "fingerpost"}
	_, err := s.Client.AppsV1().DaemonSets(ns).Create(t.Context(), &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Name: "fingerpost"},
		Spec: appsv1.DaemonSetSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{
				{Name: "agent", Image: "fingerpost", Env: []corev1.EnvVar{{Name: "FINGERPOST_LOCALTY"}, {Name: "NODE_NAME"}}},
				{Name: "other", Image: "other", Env: []corev1.EnvVar{{Name: "FINGERPOST_X"}}},
			}},
		}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	r := &preflight.Report{}
	err = preflight.Variables(t.Context(), r, s.Config, ns, func(command string, names []string) []string {
		if command != "agent" {
			return nil
		}
		return []string{strings.Join(names, " and ")}
	})
	if err != nil || len(r.Findings) != 1 {
		t.Errorf("%v, %+v", err, r.Findings)
	}
	checkFinding(t, r, "variables of the agent", preflight.Note, "FINGERPOST_LOCALTY and NODE_NAME")
}
