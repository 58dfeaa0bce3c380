package podstatus

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

func TestExplainUnready(t *testing.T) {
	no := false
	waits := func(reason, message string) corev1.ContainerState {
		return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
	}
	ends := func(code int32, reason string) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code, Reason: reason}}
	}
	runs := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	web := func(s corev1.ContainerStatus) []corev1.ContainerStatus {
		s.Name = "web"
		return []corev1.ContainerStatus{{Name: "proxy", Ready: true, State: runs}, s}
	}
	const describe, logs = "kubectl -n shop describe pod web-1", "kubectl -n shop logs web-1 -c web"
	for name, test := range map[string]struct {
		spec   corev1.Container
		status corev1.PodStatus
		want   UnreadyReason
	}{
		"crashes": {status: corev1.PodStatus{ContainerStatuses: web(corev1.ContainerStatus{State: waits("CrashLoopBackOff", "back-off 5m0s"), LastTerminationState: ends(137, "OOMKilled")})},
			want: UnreadyReason{"container web is in CrashLoopBackOff, exited with code 137 (OOMKilled)", logs + " --previous"}},
		"has no image": {status: corev1.PodStatus{ContainerStatuses: web(corev1.ContainerStatus{State: waits("ImagePullBackOff", "no such image")})},
			want: UnreadyReason{"container web is in ImagePullBackOff: no such image", describe}},
		"has ended": {status: corev1.PodStatus{ContainerStatuses: web(corev1.ContainerStatus{State: ends(1, "Error")})},
			want: UnreadyReason{"container web is not running: exited with code 1", logs}},
		"init container crashes": {status: corev1.PodStatus{
			InitContainerStatuses: []corev1.ContainerStatus{{Name: "done", State: ends(0, "Completed")}, {Name: "web", State: waits("CrashLoopBackOff", ""), LastTerminationState: ends(2, "")}},
			ContainerStatuses:     web(corev1.ContainerStatus{State: waits("PodInitializing", "")})},
			want: UnreadyReason{"init container web is in CrashLoopBackOff, exited with code 2", logs + " --previous"}},
		"probe fails": {spec: corev1.Container{ReadinessProbe: &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Path: "/ready", Port: intstr.FromInt32(80)}}}},
			status: corev1.PodStatus{ContainerStatuses: web(corev1.ContainerStatus{State: runs})},
			want:   UnreadyReason{"the readiness probe of container web (HTTP /ready, port 80) is failing", describe}},
		"starts": {spec: corev1.Container{StartupProbe: &corev1.Probe{ProbeHandler: corev1.ProbeHandler{GRPC: &corev1.GRPCAction{Port: 50051}}}},
			status: corev1.PodStatus{ContainerStatuses: web(corev1.ContainerStatus{State: runs, Started: &no})},
			want:   UnreadyReason{"the startup probe of container web (grpc, port 50051) has not succeeded yet", describe}},
		"has no node": {status: corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: "Unschedulable", Message: "0/3 nodes are available"}}},
			want: UnreadyReason{"the pod is not scheduled: 0/3 nodes are available", describe}},
		"readiness gate": {status: corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse, Message: "the status of pod readiness gate \"lb\" is not \"True\""}},
			ContainerStatuses: web(corev1.ContainerStatus{Ready: true, State: runs})},
			want: UnreadyReason{"the status of pod readiness gate \"lb\" is not \"True\"", describe}},
		"nothing is said": {},
	} {
		test.spec.Name = "web"
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web-1"}, Spec: corev1.PodSpec{Containers: []corev1.Container{test.spec}}, Status: test.status}
		if got := ExplainUnready(pod); got != test.want {
			t.Errorf("a pod that %s: %+v, want %+v", name, got, test.want)
		}
	}
}

func TestRunningSince(t *testing.T) {
	at := func(second int64) corev1.ContainerStatus {
		return corev1.ContainerStatus{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Unix(second, 0)}}}
	}
	pod := &corev1.Pod{Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{at(5), at(9), {}, at(7)}}}
	if got := RunningSince(pod); !got.Equal(time.Unix(9, 0)) {
		t.Errorf("it works since %s", got)
	}
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Unix(12, 0)}}
	if got := RunningSince(pod); !got.Equal(time.Unix(12, 0)) {
		t.Errorf("it works since %s", got)
	}
	if got := RunningSince(&corev1.Pod{}); !got.IsZero() {
		t.Errorf("one that says nothing works since %s", got)
	}
}
